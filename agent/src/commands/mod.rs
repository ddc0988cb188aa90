//! Commands for a running node.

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
mod values;
mod watch;

use crate::client::encoded;
use crate::exit::Failure;

/// A node id as a part of a path.
fn node_in_path(node_id: &str) -> Result<String, Failure> {
    if node_id.is_empty() {
        return Err(Failure::usage(
            "the node id is empty; run `chitchat members` to list the nodes",
        ));
    }
    Ok(encoded(node_id))
}

pub(crate) use broadcast::{BroadcastArgs, broadcast};
pub(crate) use forget::{ForgetArgs, forget};
pub(crate) use hold::{HoldArgs, hold};
pub(crate) use join::{JoinArgs, join};
pub(crate) use keys::{DeleteArgs, GetArgs, SetArgs, delete, get, set};
pub(crate) use leave::{LeaveArgs, leave};
pub(crate) use members::{MembersArgs, members};
pub(crate) use ready::{ReadyArgs, ready};
pub(crate) use values::{ValuesArgs, values};
pub(crate) use watch::{WatchArgs, watch};
