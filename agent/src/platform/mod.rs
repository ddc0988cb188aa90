//! All that differs between Unix and Windows.
//!
//! The agent's access control rests on Unix sockets and file modes. So Windows has neither the agent
//! nor its clients, and `main.rs` leaves their modules out. For the other modules, `unix.rs` and
//! `windows.rs` have the same items.

mod connections;
#[cfg(unix)]
mod container;
#[cfg(unix)]
mod first_process;
#[cfg(unix)]
mod listening;
#[cfg(unix)]
mod processes;
#[cfg(unix)]
mod signals;
#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;

pub(crate) use connections::{CAN_IDENTIFY_CLIENTS, is_own_client};
#[cfg(unix)]
pub(crate) use container::{has_visitor, is_visiting};
#[cfg(unix)]
pub(crate) use first_process::{exit_on_stop_signals, take_over_stop_signals};
#[cfg(unix)]
pub(crate) use listening::Listeners;
#[cfg(unix)]
pub(crate) use processes::{children, process_tree};
#[cfg(unix)]
pub(crate) use signals::{Received, Signals, is_ignored};
pub(crate) use system::{
    Command, admin_socket, close_output_to_others, demo_folder, demo_node_command, demo_node_log,
    raise_open_file_limit, resume_when_orphaned, set_suspended, stop_signal,
    with_effective_variables,
};
#[cfg(unix)]
pub(crate) use system::{output_closed, process_exit, unix_address};
