//! Lets the code of one protocol run on a [`Hub`](super::Hub) that it shares with another.
//!
//! The `auto` transport has two *parts*, QUIC and TCP. Each is written against [`Includes`], so
//! that the same code works alone and in that combination.
//!
//! The hub holds a transport's connections. Each is a [`Link`], whose `wire` is the protocol's own
//! handle for it. In `auto`, that handle may belong to either part, and [`PartLink`] gives a part
//! access to its own type.

use std::ops::Deref;

use crate::connections::carrier::Carrier;
use crate::connections::link::Link;
use crate::connections::protocol::{Established, Protocol};

/// A protocol that is `Part` itself, or combines `Part` with another.
pub trait Includes<Part: Protocol>: Protocol {
    /// The role of `Part`.
    const CARRIER: Carrier;

    /// Returns the state of `Part`.
    fn part(&self) -> &Part;

    /// Returns the connection as one of `Part`, or `None` if it belongs to the other protocol.
    fn part_link(link: &Link<Self::Wire>) -> Option<PartLink<'_, Self::Wire, Part::Wire>>;

    /// Converts a new connection of `Part`.
    fn include(established: Established<Part>) -> Established<Self>;
}

impl<P: Protocol> Includes<P> for P {
    const CARRIER: Carrier = Carrier::Preferred;

    fn part(&self) -> &P {
        self
    }

    fn part_link(link: &Link<P::Wire>) -> Option<PartLink<'_, P::Wire, P::Wire>> {
        Some(PartLink::new(link, &link.wire))
    }

    fn include(established: Established<P>) -> Established<P> {
        established
    }
}

/// A [`Link`] whose `wire` has the type of the protocol that carries it.
#[derive(Debug)]
pub struct PartLink<'a, W, PartWire> {
    link: &'a Link<W>,
    /// That protocol's state.
    pub wire: &'a PartWire,
}

impl<'a, W, PartWire> PartLink<'a, W, PartWire> {
    /// Pairs `link` with `wire`, which must belong to it.
    pub fn new(link: &'a Link<W>, wire: &'a PartWire) -> Self {
        Self { link, wire }
    }
}

// Deriving these would require them of the type parameters too.
impl<W, PartWire> Clone for PartLink<'_, W, PartWire> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<W, PartWire> Copy for PartLink<'_, W, PartWire> {}

impl<W, PartWire> Deref for PartLink<'_, W, PartWire> {
    type Target = Link<W>;

    fn deref(&self) -> &Link<W> {
        self.link
    }
}
