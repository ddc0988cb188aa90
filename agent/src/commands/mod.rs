//! The list of commands on Unix, and those that control a running node.

mod broadcast;
mod child;
mod follow;
mod forget;
mod hold;
mod join;
mod keys;
mod leave;
mod members;
mod ready;
mod reload;
mod trust;
mod values;
mod watch;

use crate::client::encoded;
use crate::exit::Failure;
use crate::runtime::block_on;
use crate::{agent, cert, doctor, platform};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    Agent(agent::Args),
    Members(members::MembersArgs),
    Values(values::ValuesArgs),
    Get(keys::GetArgs),
    Set(keys::SetArgs),
    Delete(keys::DeleteArgs),
    Hold(hold::HoldArgs),
    Broadcast(broadcast::BroadcastArgs),
    Forget(forget::ForgetArgs),
    Join(join::JoinArgs),
    Leave(leave::LeaveArgs),
    Watch(watch::WatchArgs),
    Ready(ready::ReadyArgs),
    Reload(reload::ReloadArgs),
    Trust(trust::TrustArgs),
    Doctor(doctor::DoctorArgs),
    Cert(cert::CertArgs),
}

impl Command {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        platform::exit_on_stop_signals();

        match self {
            Self::Agent(args) => agent::run(args),
            Self::Members(args) => block_on(members::members(args)),
            Self::Values(args) => block_on(values::values(args)),
            Self::Get(args) => block_on(keys::get(args)),
            Self::Set(args) => block_on(keys::set(args)),
            Self::Delete(args) => block_on(keys::delete(args)),
            Self::Hold(args) => block_on(hold::hold(args)),
            Self::Broadcast(args) => block_on(broadcast::broadcast(args)),
            Self::Forget(args) => block_on(forget::forget(args)),
            Self::Join(args) => block_on(join::join(args)),
            Self::Leave(args) => block_on(leave::leave(args)),
            Self::Watch(args) => block_on(watch::watch(args)),
            Self::Ready(args) => block_on(ready::ready(args)),
            Self::Reload(args) => block_on(reload::reload(args)),
            Self::Trust(args) => block_on(trust::trust(args)),
            Self::Doctor(args) => block_on(doctor::doctor(args)),
            Self::Cert(args) => cert::run(args),
        }
    }
}

/// A node id as a part of a path.
fn node_in_path(node_id: &str) -> Result<String, Failure> {
    if node_id.is_empty() {
        return Err(Failure::usage(
            "the node id is empty; run `chitchat members` to list the nodes",
        ));
    }
    Ok(encoded(node_id))
}
