//! Logs and their copies.
//!
//! A *log* holds one node's key-value pairs, in the order of its writes. That node, the *owner*,
//! signs a *head*: a version, and a hash that identifies the state at that version. Other nodes
//! hold a *copy* of the log, which is always exactly such a state, never a part or a mixture
//! (rule K1).
//!
//! Small updates are applied immediately. Large ones are collected in a [`Fetch`], and the
//! application sees the old copy until the new state is complete.
//!
//! ```text
//! OwnLog ── seal ──► LogCopy ── LogToSend::plan ──► LogDelta ──► LogCopy::apply_part ──► LogCopy
//!  set, delete        head, entries                  a part        (Fetch)             of a peer
//! ```

mod batch;
mod copy;
mod delta;
mod fetch;
mod forget;
mod head;
mod hidden;
#[cfg(any(test, feature = "__fuzzing"))]
#[allow(clippy::indexing_slicing)]
pub(crate) mod model;
mod own_log;
mod reserved;
mod store;

#[cfg(test)]
mod tests;

pub use batch::Batch;
pub(crate) use copy::{Applied, DropReason, LogCopy};
pub use delta::{DeltaEntry, DeltaOp, Lease, LogDelta};
pub(crate) use fetch::Fetch;
pub use fetch::Progress;
pub(crate) use forget::{ForgetRequest, ForgetRequests};
pub use head::Head;
pub(crate) use head::Owner;
pub(crate) use hidden::is_hidden;
pub use own_log::{Draft, ListedWrite, Writes};
pub(crate) use own_log::{InitialEntry, OwnLimits, OwnLog};
pub(crate) use reserved::*;
pub(crate) use store::SLICE_ENTRIES;
pub(crate) use store::entries::ENTRY_OVERHEAD;
pub(crate) use store::key::{Key, SearchKey};
pub(crate) use store::map::{Difference, SortedMap};
pub use store::root::Root;
pub(crate) use store::trash::{Bin, Trash};
pub use store::value::VersionedValue;

/// The highest version, heartbeat and generation. It leaves room for calculations without overflow.
pub(crate) const MAX_VERSION: u64 = 1 << 62;
