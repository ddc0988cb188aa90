//! The two *carriers* of a transport with a fallback, such as QUIC and TCP in `auto`.

use std::net::SocketAddr;
use std::ops::{Index, IndexMut};

use crate::connections::protocol::ConnectError;

/// Which of a hub's two protocols a dial or a connection uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a hub has at most two protocols")]
pub enum Carrier {
    /// The one to use where it works. Most hubs have no other.
    Preferred,
    /// The one to use otherwise.
    Fallback,
}

impl Carrier {
    pub(crate) fn other(self) -> Self {
        match self {
            Self::Preferred => Self::Fallback,
            Self::Fallback => Self::Preferred,
        }
    }
}

/// One value for each carrier.
#[derive(Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "a hub has at most two protocols")]
pub struct ByCarrier<T> {
    /// The value for [`Carrier::Preferred`].
    pub preferred: T,
    /// The value for [`Carrier::Fallback`].
    pub fallback: T,
}

impl<T> Index<Carrier> for ByCarrier<T> {
    type Output = T;

    fn index(&self, carrier: Carrier) -> &T {
        match carrier {
            Carrier::Preferred => &self.preferred,
            Carrier::Fallback => &self.fallback,
        }
    }
}

impl<T> IndexMut<Carrier> for ByCarrier<T> {
    fn index_mut(&mut self, carrier: Carrier) -> &mut T {
        match carrier {
            Carrier::Preferred => &mut self.preferred,
            Carrier::Fallback => &mut self.fallback,
        }
    }
}

/// What a hub asks a protocol with a fallback to log, in that protocol's terms.
#[derive(Debug)]
#[non_exhaustive]
pub enum FallbackEvent<'a> {
    /// A retry of the preferred carrier has failed.
    RetryFailed {
        /// The address that was dialled.
        addr: SocketAddr,
        /// The cause of the failure.
        error: &'a ConnectError,
    },
    /// A peer stays on the fallback.
    Lasts {
        /// The peer's id.
        node_id: &'a str,
        /// The peer's address.
        addr: SocketAddr,
        /// The total number of peers on the fallback.
        peers_on_fallback: usize,
    },
}
