//! Starting, joining and stopping, also under systemd and in a container.

mod background;
#[cfg(target_os = "linux")]
mod container;
mod host_state;
mod installed;
mod join;
mod leave;
mod memory_limit;
mod node;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod slow_lookups;
mod unit;
