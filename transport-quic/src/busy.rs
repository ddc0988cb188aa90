//! Rejects (*turns away*) new clients under overload, before quinn sees their packets.
//!
//! quinn derives keys for each Initial packet, even to refuse it. A node that is short of CPU time
//! would fall so far behind that every refusal came after its client had timed out and dialled
//! again, and the packets of its members would wait in the same queue.
//!
//! So the answer is a Version Negotiation packet (RFC 9000, section 17.2.1), which needs no keys.
//! It lists a reserved version that means "busy". It also lists QUIC version 1, so that clients
//! without this extension ignore it.

use std::collections::VecDeque;
use std::time::Duration;

use chitchat_transport::__internal::Lag;
use quinn::ConnectionId;
use tokio::time::Instant;

/// The length of the connection ids that this node issues.
pub(crate) const ISSUED_ID_LEN: usize = 8;
/// The length of the connection id that a client makes up for its first packets.
pub(crate) const FIRST_ID_LEN: usize = 20;
/// The bit of a packet's first byte that marks a long header (RFC 9000, section 17.2).
const LONG_HEADER_BIT: u8 = 0x80;
/// The bits of that byte that hold the packet type, which is 0 for an Initial packet.
const PACKET_TYPE_MASK: u8 = 0x30;
const VERSION_1: [u8; 4] = [0, 0, 0, 1];
/// Version 1, and one of those that are reserved for tests of the negotiation (RFC 9000, section 15).
const BUSY_VERSIONS: [u8; 8] = [0, 0, 0, 1, 0xba, 0x5a, 0xba, 0x5a];
/// The minimum size of a datagram that starts a connection (RFC 9000, section 14.1). The answer has
/// only 43 bytes.
const FIRST_DATAGRAM_LEN: usize = 1_200;

/// A client that is turned away gets no further answer for this long. One that does not understand
/// the answer then has another chance.
const TURNED_AWAY_FOR: Duration = Duration::from_secs(2);
/// How long an admitted client's packets keep passing, which is as long as its dial may take.
///
/// A client retransmits its first packets, and they may wait in the socket. Turning it away then
/// would waste the handshake that has begun.
const ADMITTED_FOR: Duration = Duration::from_secs(10);
/// Bounds the decisions, which are searched for each first packet.
const MAX_DECISIONS: usize = 256;

/// The fields that every long header has.
struct LongHeader<'a> {
    first: u8,
    version: [u8; 4],
    destination: &'a [u8],
    source: &'a [u8],
    rest: &'a [u8],
}

impl LongHeader<'_> {
    fn parse(datagram: &[u8]) -> Option<LongHeader<'_>> {
        /// Splits off a length-prefixed connection id.
        fn id(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
            let (len, rest) = bytes.split_first()?;
            rest.split_at_checked(usize::from(*len)).filter(|(id, _)| id.len() <= FIRST_ID_LEN)
        }

        let (&first, rest) = datagram.split_first()?;
        if first & LONG_HEADER_BIT == 0 {
            return None;
        }

        let (&version, rest) = rest.split_first_chunk()?;
        let (destination, rest) = id(rest)?;
        let (source, rest) = id(rest)?;
        Some(LongHeader { first, version, destination, source, rest })
    }

    /// Returns whether this is an Initial packet of a new client.
    ///
    /// Packets of a running handshake, and of a client that has proved its address, have a
    /// connection id that this node has issued.
    fn is_from_new_client(&self) -> bool {
        let is_initial = self.version == VERSION_1 && self.first & PACKET_TYPE_MASK == 0;
        is_initial && self.destination.len() != ISSUED_ID_LEN
    }

    /// Builds the Version Negotiation packet that answers this one with "busy".
    fn busy_answer(&self) -> Vec<u8> {
        // A long header with version 0, followed by the two connection ids in swapped order.
        let mut answer = vec![0xc0, 0, 0, 0, 0];
        for id in [self.source, self.destination] {
            answer.extend(u8::try_from(id.len()));
            answer.extend(id);
        }
        answer.extend(BUSY_VERSIONS);
        answer
    }
}

/// Returns the first connection id of our dial, if this datagram is a "busy" answer to it.
///
/// Only a host on the path can see that id, so no other can forge the answer.
pub(crate) fn turned_away_dial(datagram: &[u8]) -> Option<ConnectionId> {
    let header = LongHeader::parse(datagram)?;
    let is_busy_answer = header.version == [0; 4] && header.rest == BUSY_VERSIONS;
    is_busy_answer.then(|| ConnectionId::new(header.source))
}

/// Returns whether this is a handshake packet for a connection id that this node has issued. Its
/// sender has then received a packet from this node.
pub(crate) fn is_handshake_response(datagram: &[u8]) -> bool {
    LongHeader::parse(datagram).is_some_and(|header| header.destination.len() == ISSUED_ID_LEN)
}

/// What to do with a datagram.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Pass it to quinn.
    Pass,
    /// Drop it, and send this to its sender.
    TurnAway(Vec<u8>),
    /// Drop it, because its sender has just been turned away, or this node is shutting down.
    Drop,
}

/// Checks the Initial packets that arrive at one socket.
#[derive(Debug, Default)]
pub(crate) struct InitialFilter {
    /// For how long the socket has not been empty.
    lag: Lag,
    /// Oldest first.
    decisions: VecDeque<Decision>,
    is_closed: bool,
}

/// What was decided about a recent client.
#[derive(Debug)]
struct Decision {
    until: Instant,
    /// The connection id of its first packets.
    id: ConnectionId,
    is_turned_away: bool,
}

impl InitialFilter {
    /// Records that the socket has no more datagrams waiting.
    pub(crate) fn note_empty(&mut self) {
        self.lag.record(false);
    }

    /// Drops the packets of all new clients from now on.
    pub(crate) fn close(&mut self) {
        self.is_closed = true;
    }

    /// Records that quinn has refused a client that was admitted here.
    ///
    /// quinn would treat that client's remaining packets as a new connection, and begin a handshake
    /// that never finishes.
    pub(crate) fn note_refused(&mut self, id: ConnectionId) {
        if let Some(decision) = self.decisions.iter_mut().rfind(|decision| decision.id == id) {
            decision.is_turned_away = true;
        }
    }

    /// Decides what to do with a received datagram.
    ///
    /// `is_too_busy` is called for each new client. Its argument is whether this socket has a
    /// lasting backlog.
    pub(crate) fn check(
        &mut self,
        datagram: &[u8],
        is_too_busy: impl FnOnce(bool) -> bool,
    ) -> Action {
        self.lag.record(true);

        let Some(header) = LongHeader::parse(datagram) else { return Action::Pass };
        if !header.is_from_new_client() || datagram.len() < FIRST_DATAGRAM_LEN {
            return Action::Pass;
        }
        if self.is_closed {
            return Action::Drop;
        }

        let now = Instant::now();
        while self.decisions.len() >= MAX_DECISIONS
            || self.decisions.front().is_some_and(|oldest| oldest.until <= now)
        {
            self.decisions.pop_front();
        }

        let id = ConnectionId::new(header.destination);
        if let Some(decision) = self.decisions.iter().rfind(|decision| decision.id == id)
            && now < decision.until
        {
            return if decision.is_turned_away { Action::Drop } else { Action::Pass };
        }

        let is_turned_away = is_too_busy(self.lag.is_overload(now));
        let until = now + if is_turned_away { TURNED_AWAY_FOR } else { ADMITTED_FOR };
        self.decisions.push_back(Decision { until, id, is_turned_away });

        if is_turned_away { Action::TurnAway(header.busy_answer()) } else { Action::Pass }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn packet(first: u8, id: &[u8]) -> Vec<u8> {
        let id_len = u8::try_from(id.len()).unwrap();
        let mut packet = [&[first, 0, 0, 0, 1, id_len][..], id, &[8], &[7; 8]].concat();
        packet.resize(FIRST_DATAGRAM_LEN, 0);
        packet
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_client_gets_one_short_answer_and_one_that_was_let_in_stays_in() {
        let mut filter = InitialFilter::default();
        let early = packet(0xc3, &[1; 20]);
        let late = packet(0xc3, &[2; 20]);
        assert_eq!(filter.check(&early, |_| false), Action::Pass);
        let Action::TurnAway(answer) = filter.check(&late, |_| true) else { panic!("let in") };
        assert_eq!(turned_away_dial(&answer), Some(ConnectionId::new(&[2; 20])));
        assert_eq!(answer.len(), 43);
        assert!(answer.ends_with(b"\0\0\0\x01\xba\x5a\xba\x5a"), "released nodes look for this");
        assert_eq!(filter.check(&late, |_| false), Action::Drop);
        assert_eq!(filter.check(&early, |_| true), Action::Pass);
        advance(TURNED_AWAY_FOR).await;
        assert_eq!(filter.check(&late, |_| false), Action::Pass, "it has ignored the answer");
        assert_eq!(filter.check(&early, |_| true), Action::Pass, "its handshake has begun");
        filter.note_refused(ConnectionId::new(&[1; 20]));
        assert_eq!(filter.check(&early, |_| false), Action::Drop);
    }

    #[tokio::test]
    async fn nothing_else_is_answered_or_dropped() {
        let mut filter = InitialFilter::default();
        let begun = packet(0xc3, &[1; 8]);
        let handshake = packet(0xe3, &[1; 20]);
        let of_member = packet(0x43, &[1; 20]);
        let too_long_id = packet(0xc3, &[1; 21]);
        let first = packet(0xc3, &[1; 20]);
        let cut = (0..first.len()).map(|len| &first[..len]);
        for datagram in cut.chain([&*begun, &handshake, &of_member, &too_long_id]) {
            assert_eq!(filter.check(datagram, |_| true), Action::Pass);
            assert_eq!(turned_away_dial(datagram), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_socket_is_behind_until_it_has_been_empty() {
        let mut filter = InitialFilter::default();
        let is_behind = |filter: &mut InitialFilter, id| {
            filter.check(&packet(0xc3, &[id; 20]), |is_behind| is_behind) != Action::Pass
        };
        assert!(!is_behind(&mut filter, 1));
        advance(Duration::from_millis(500)).await;
        assert!(is_behind(&mut filter, 2));
        filter.note_empty();
        assert!(!is_behind(&mut filter, 3));
    }
}
