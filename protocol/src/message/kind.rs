//! Classifies gossip messages, and constructs each kind of them.
//!
//! The wire format has no field for the kind of a [`Gossip`] message. It follows from combinations
//! of other fields, which only this file interprets. [The table](super#kinds) lists them. The kinds
//! form three groups:
//!
//! - An *exchange* reconciles two nodes with a request, a reply and a follow-up.
//! - A *push* announces a change without being asked. In place of large entries it has an *offer*:
//!   a delta without entries. A push that only has a digest of recent changes is a *list*.
//! - In a *transfer*, a *reader* sends a *pull* for offered logs, and the *source* replies in
//!   *parts*. The reply is either a *train*, which ends after one [`Window`], or a *stream*, which
//!   continues while the reader acknowledges parts and renews the window with *credit*.
//!
//! Each header has a *nonce*, and *echoes* a nonce of the peer. The nonce of a request is random,
//! and that of a reply or follow-up is a [`Token`].

use crate::digest::Digest;
use crate::log::LogDelta;
use crate::message::{Gossip, Header, Part};
use crate::wire::{Annex, Held};

/// The `part.index` of a direct push.
const DIRECT_INDEX: u32 = 1;

/// What a gossip message means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GossipKind<'m> {
    /// Starts an exchange. The window limits the reply.
    Request(Window),
    /// Answers a request. The window limits the follow-up.
    Reply(Window),
    /// Ends an exchange, with the entries that the responder is missing.
    FollowUp,
    /// A push, or a list.
    Push,
    /// A push with this offer. A stream follows, as if the recipient had pulled it (rule T8).
    StreamOffer(&'m LogDelta<'m>),
    /// A relay returns this offer, because it cannot reach the nodes to which it should forward it.
    /// The recipient has to push to them itself (rule N2).
    HandBack(&'m LogDelta<'m>),
    /// A message from a reader to its source. `held` has one element for each log in the digest.
    Pull { step: PullStep, window: Window, held: &'m [Held] },
    /// A message of the reply to a pull.
    Part(PullReply),
    /// The last message of such a reply, from a source that has more but sends none of it now.
    Busy(PullReply),
    /// A source invites the next pull, usually after it has been busy.
    Ready(PullReply),
}

/// The result of looking up the number that a message echoes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Echo {
    /// Whether it is a valid token that this node has issued to the sender.
    pub(crate) is_token: bool,
    /// Whether it is the nonce of one of this node's pulls.
    pub(crate) is_pull: bool,
    /// Whether that pull is a *trial*, which only measures the source's throughput (rule T3).
    pub(crate) is_trial: bool,
}

/// The bytes of deltas that a node accepts in response to a message (rule P4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Window(usize);

/// The messages that a reader sends in the course of one pull.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PullStep {
    /// Starts the pull.
    Open {
        /// Whether the reader accepts a stream. Otherwise the reply is a train.
        offers_credit: bool,
        /// Whether the recipient should fetch the logs that it lacks from elsewhere (rule T2).
        asks_to_fetch: bool,
    },
    /// Acknowledges parts of a stream.
    Credit {
        /// The number of parts that have arrived without a gap; at least one.
        parts: u32,
        /// Whether this is the last credit, so that the source should end the stream.
        closes: bool,
    },
    /// Acknowledges parts, and requests no more, which ends a stream that is still running.
    ///
    /// After a complete reply, this lets the source measure its uplink (rule T5).
    Receipt {
        /// The number of parts that have arrived without a gap.
        parts: u32,
        /// Whether the source may open the next stream without waiting for a pull (rule T8).
        allows_push: bool,
    },
}

/// The properties that all messages in the reply to a pull share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PullReply {
    /// Whether the reply is only used to measure throughput, and is not applied (rule T3).
    pub(crate) is_trial: bool,
    /// The largest credit that the source uses, in bytes; `None` if it sends a train.
    pub(crate) max_credit: Option<u64>,
}

/// A number issued by a peer, which this node echoes to validate its own address (rule P6).
///
/// It has a type of its own, because it travels in the same field as the nonce of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Token(u64);

impl<'m> GossipKind<'m> {
    /// Classifies a received message.
    pub(crate) fn of(
        header: &Header<'_>,
        gossip: &'m Gossip<'m>,
        annex: Option<&'m Annex>,
        echo: Echo,
    ) -> GossipKind<'m> {
        let window = Window(usize::try_from(gossip.wants).unwrap_or(usize::MAX));

        if gossip.is_reply {
            return if echo.is_pull {
                GossipKind::of_pull_reply(gossip, annex, echo)
            } else {
                GossipKind::Reply(window)
            };
        }

        if !gossip.wants_reply() {
            return if echo.is_token {
                GossipKind::FollowUp
            } else {
                GossipKind::of_push(header, gossip)
            };
        }

        match annex {
            Some(Annex::Pull(held)) if gossip.have.is_some() => {
                GossipKind::Pull { step: PullStep::of(gossip.part, held), window, held }
            }
            _ => GossipKind::Request(window),
        }
    }

    fn of_pull_reply(gossip: &Gossip<'_>, annex: Option<&Annex>, echo: Echo) -> GossipKind<'m> {
        let is_stream = gossip.wants > 0;
        let max_credit = is_stream.then_some(gossip.wants);
        let reply = PullReply { is_trial: echo.is_trial, max_credit };

        if matches!(annex, Some(Annex::Busy)) {
            GossipKind::Busy(reply)
        } else if gossip.part.index > 0 && gossip.give.is_empty() {
            GossipKind::Ready(reply)
        } else {
            GossipKind::Part(reply)
        }
    }

    fn of_push(header: &Header<'_>, gossip: &'m Gossip<'m>) -> GossipKind<'m> {
        if let Some(offer) = gossip.streamed_offer(header) {
            GossipKind::StreamOffer(offer)
        } else if let Some(offer) = gossip.handed_back(header) {
            GossipKind::HandBack(offer)
        } else {
            GossipKind::Push
        }
    }

    /// Returns whether the sender waits for a reply.
    pub(crate) fn wants_reply(self) -> bool {
        matches!(self, GossipKind::Request(_) | GossipKind::Pull { .. })
    }

    /// Returns whether the message replies to a request or a pull.
    pub(crate) fn is_reply(self) -> bool {
        matches!(self, GossipKind::Reply(_)) || self.pull_reply().is_some()
    }

    /// Returns the properties of the reply, if the message replies to a pull.
    pub(crate) fn pull_reply(self) -> Option<PullReply> {
        match self {
            GossipKind::Part(reply) | GossipKind::Busy(reply) | GossipKind::Ready(reply) => {
                Some(reply)
            }
            _ => None,
        }
    }

    /// Returns whether the sender keeps up with pushes, if this message says so (rule N5).
    pub(crate) fn keeps_up(self, annex: Option<&Annex>) -> Option<bool> {
        let announces = matches!(self, GossipKind::Request(_) | GossipKind::Reply(Window(1..)));
        announces.then_some(annex != Some(&Annex::Busy))
    }

    /// Returns the token in the message's header, if this kind carries one.
    pub(crate) fn token(self, header: &Header<'_>) -> Option<Token> {
        (self.is_reply() || self == GossipKind::FollowUp).then_some(Token(header.nonce))
    }
}

impl PullStep {
    /// Decodes the step from the fields in which [`Gossip::pull`] has encoded it.
    fn of(part: Part, held: &[Held]) -> PullStep {
        let Part { index, last, more } = part;

        if index == 0 {
            PullStep::Open { offers_credit: !last, asks_to_fetch: more }
        } else if last && held.is_empty() {
            PullStep::Receipt { parts: index, allows_push: more }
        } else {
            PullStep::Credit { parts: index, closes: last }
        }
    }

    /// Returns whether the reader will renew the window.
    pub(crate) fn offers_credit(self) -> bool {
        matches!(
            self,
            PullStep::Open { offers_credit: true, .. } | PullStep::Credit { closes: false, .. }
        )
    }
}

impl Window {
    /// Asks for a reply without deltas, which only reports whether there are any.
    ///
    /// It is not 0 on the wire, because that would mean that no reply is wanted.
    pub(crate) const CLOSED: Window = Window(1);

    pub(crate) fn new(bytes: usize) -> Window {
        Window(bytes)
    }

    pub(crate) fn bytes(self) -> usize {
        self.0
    }

    pub(crate) fn is_closed(self) -> bool {
        self == Window::CLOSED
    }

    /// Divides the window among `count` requests, rounding up.
    pub(crate) fn share(self, count: usize) -> Window {
        Window(self.0.div_ceil(count.max(1)))
    }
}

impl Token {
    /// What a node echoes before the peer has replied.
    pub(crate) const NONE: Token = Token(0);

    #[cfg(test)]
    pub(crate) fn new(value: u64) -> Token {
        Token(value)
    }

    /// Returns the value for [`Header::echo`].
    pub(crate) fn echo(self) -> u64 {
        self.0
    }
}

impl<'a> Gossip<'a> {
    /// Returns whether this is a request or a pull, without classifying the message.
    ///
    /// This also works for a message that is dropped before its echo is looked up.
    pub(crate) fn wants_reply(&self) -> bool {
        !self.is_reply && self.wants > 0
    }

    /// Returns the annex with which this message of an exchange says whether its sender keeps up.
    pub(crate) fn announcement(&self, keeps_up: bool) -> Option<&'static Annex> {
        (self.wants > 0 && !keeps_up).then_some(&Annex::Busy)
    }

    /// Creates a request. Only a node that is leaving includes deltas.
    pub(crate) fn request(
        have: Option<Digest<'a>>,
        give: Vec<LogDelta<'a>>,
        window: Window,
    ) -> Self {
        Gossip { have, give, wants: window.0 as u64, ..Gossip::default() }
    }

    /// Creates a message of a reply. The first has the digest, and the `window` for a follow-up.
    pub(crate) fn reply(
        have: Option<Digest<'a>>,
        give: Vec<LogDelta<'a>>,
        window: Option<Window>,
    ) -> Self {
        let wants = window.map_or(0, |window| window.0 as u64);
        Gossip { is_reply: true, have, give, wants, ..Gossip::default() }
    }

    /// Creates a push, or a list if it has no deltas. If its header echoes a token, it is a
    /// follow-up instead.
    pub(crate) fn push(list: Option<Digest<'a>>, give: Vec<LogDelta<'a>>) -> Self {
        Gossip { have: list, give, ..Gossip::default() }
    }

    /// Marks a push or a stream offer as *direct*, so that its recipient does not forward it.
    pub(crate) fn into_direct(self) -> Self {
        Gossip { part: Part { index: DIRECT_INDEX, ..self.part }, ..self }
    }

    /// Returns whether this push is direct.
    pub(crate) fn is_direct(&self, header: &Header<'_>) -> bool {
        // A part of a follow-up whose token has expired looks the same, but its echo is not 0.
        self.part.index == DIRECT_INDEX && header.echo == 0
    }

    /// Creates a [stream offer](GossipKind::StreamOffer). The parts must echo its nonce.
    pub(crate) fn stream_offer(offer: LogDelta<'a>) -> Self {
        Gossip { part: Part { more: true, ..Part::default() }, ..Gossip::push(None, vec![offer]) }
    }

    /// Returns the offer, if this push announces a stream.
    fn streamed_offer(&self, header: &Header<'_>) -> Option<&LogDelta<'a>> {
        let first = self.give.first()?;

        // A follow-up whose token has expired looks the same, except that its echo is not 0.
        let announces_stream = self.part.more && header.echo == 0 && first.is_offer();
        announces_stream.then_some(first)
    }

    /// Returns the owner of the first delta's log, if the message looks like a part of a stream.
    pub(crate) fn streamed_owner(&self) -> Option<&str> {
        let first = self.give.first()?;

        let is_stream_part = self.is_reply && self.wants > 0 && self.have.is_none();
        is_stream_part.then_some(&*first.node_id)
    }

    /// Creates a [hand-back](GossipKind::HandBack). `nonce` must be that of its header.
    pub(crate) fn hand_back(offer: LogDelta<'a>, nonce: u64) -> Self {
        Gossip::push(Some(Digest::of_logs(nonce, Vec::new(), Vec::new())), vec![offer])
    }

    /// Returns the offer, if this push is a hand-back.
    fn handed_back(&self, header: &Header<'_>) -> Option<&LogDelta<'a>> {
        let list = self.have.as_ref()?;
        let first = self.give.first()?;

        // An offer of the sender's own log is no hand-back. It may have an empty list too, because
        // its version is in the header.
        let is_hand_back = list.versions.listed.is_empty()
            && first.is_offer()
            && first.node_id != header.sender.node_id;
        is_hand_back.then_some(first)
    }

    /// Creates a pull, a credit or a receipt. It must be encoded with [`Annex::Pull`].
    pub(crate) fn pull(step: PullStep, have: Digest<'a>, window: Window) -> Self {
        let (index, more) = match step {
            PullStep::Open { asks_to_fetch, .. } => (0, asks_to_fetch),
            PullStep::Credit { parts, .. } => (parts, false),
            PullStep::Receipt { parts, allows_push } => (parts, allows_push),
        };

        let part = Part { index, last: !step.offers_credit(), more };
        Gossip { part, ..Gossip::request(Some(have), Vec::new(), window) }
    }

    /// Creates a message of the reply to a pull.
    ///
    /// Without deltas, it is [`GossipKind::Busy`] if it is encoded with [`Annex::Busy`], and
    /// otherwise [`GossipKind::Ready`], unless it is the first.
    pub(crate) fn part(part: Part, give: Vec<LogDelta<'a>>, max_credit: Option<Window>) -> Self {
        Gossip { part, ..Gossip::reply(None, give, max_credit) }
    }
}
