//! Reads the kind of a gossip message from its fields, and builds each kind. Only this file knows
//! which values stand for which kind; [the table](super#kinds) lists them.

use crate::digest::Digest;
use crate::log::LogDelta;
use crate::message::{Gossip, Header, Part};
use crate::wire::{Annex, Held, Version};

/// What a gossip message means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GossipKind<'m> {
    /// The sender accepts so much in reply.
    Request(Window),
    /// The sender accepts so much in a follow-up.
    Reply(Window),
    FollowUp,
    /// A push, or a list.
    Push,
    /// A push with this offer. A stream follows, as if the recipient had pulled it (rule T8).
    StreamOffer(&'m LogDelta<'m>),
    /// A push with which a relay returns this offer, because it reaches nobody in its branch (rule N2).
    HandBack(&'m LogDelta<'m>),
    /// A pull, a credit or a receipt. `held` has one element for each log that the digest lists.
    Pull {
        step: PullStep,
        window: Window,
        held: &'m [Held],
    },
    /// A message of the reply to a pull.
    Part(Delivery),
    /// The last message of the reply to a pull, from a source that has more but sends none of it now.
    Busy(Delivery),
    /// A source invites the next pull, usually after it has been busy.
    Ready(Delivery),
}

/// What the recipient knows about the number that a message echoes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Echo {
    /// It is a token that the recipient has issued to the sender.
    pub(crate) is_token: bool,
    /// It is the nonce of a pull.
    pub(crate) is_pull: bool,
    /// That pull is a trial.
    pub(crate) is_trial: bool,
}

/// The bytes of deltas that a node accepts in response to a message (rule P4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Window(usize);

/// Where a message from a reader stands in its pull.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PullStep {
    /// It opens the pull. The reply is a train, unless the reader `offers_credit` for a stream.
    /// If it `asks_to_fetch`, the recipient should fetch the logs that it lacks (rule T2).
    Open { offers_credit: bool, asks_to_fetch: bool },
    /// Acknowledges the first `parts` of a stream, at least one. If it `closes`, no credit follows.
    Credit { parts: u32, closes: bool },
    /// Acknowledges the first `parts`, and requests no more. After a complete reply, this lets
    /// the source measure its uplink (rule T5). A stream that is still running ends. If it
    /// `allows_push`, the source may open the next stream itself (rule T8).
    Receipt { parts: u32, allows_push: bool },
}

/// What a source says with each message of its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Delivery {
    /// The reply is only measured, not applied (rule T3).
    pub(crate) is_trial: bool,
    /// The largest credit that the source uses, in bytes; `None` if it sends a train.
    pub(crate) max_credit: Option<u64>,
}

/// A number that a peer has issued, and that proves this node's address to it (rule P6). It has a
/// type of its own, because it travels in the same field as the nonce of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Token(u64);

impl<'m> GossipKind<'m> {
    pub(crate) fn of(
        header: &Header<'_>,
        gossip: &'m Gossip<'m>,
        annex: Option<&'m Annex>,
        version: Version,
        echo: Echo,
    ) -> GossipKind<'m> {
        let window = Window(usize::try_from(gossip.wants).unwrap_or(usize::MAX));
        if gossip.is_reply && echo.is_pull {
            // A reply in version 1 is ordinary gossip, which may want deltas in return.
            let max_credit = Some(gossip.wants).filter(|max| *max > 0 && version >= Version::V2);
            let delivery = Delivery { is_trial: echo.is_trial, max_credit };
            return match annex {
                Some(Annex::Busy) => GossipKind::Busy(delivery),
                _ if gossip.part.index > 0 && gossip.give.is_empty() => GossipKind::Ready(delivery),
                _ => GossipKind::Part(delivery),
            };
        }
        match annex {
            _ if gossip.is_reply => GossipKind::Reply(window),
            _ if gossip.wants == 0 && echo.is_token => GossipKind::FollowUp,
            _ if gossip.wants == 0 => match gossip.streamed_offer(header) {
                Some(offer) => GossipKind::StreamOffer(offer),
                None => gossip.handed_back(header).map_or(GossipKind::Push, GossipKind::HandBack),
            },
            Some(Annex::Pull(held)) if gossip.have.is_some() => {
                let step = match gossip.part {
                    Part { index: 0, last, more } => {
                        PullStep::Open { offers_credit: !last, asks_to_fetch: more }
                    }
                    Part { index, last: true, more } if held.is_empty() => {
                        PullStep::Receipt { parts: index, allows_push: more }
                    }
                    Part { index, last, .. } => PullStep::Credit { parts: index, closes: last },
                };
                GossipKind::Pull { step, window, held }
            }
            _ => GossipKind::Request(window),
        }
    }

    /// Whether the sender waits for a reply.
    pub(crate) fn wants_reply(self) -> bool {
        matches!(self, GossipKind::Request(_) | GossipKind::Pull { .. })
    }

    /// Whether it replies to a request or a pull.
    pub(crate) fn is_reply(self) -> bool {
        matches!(self, GossipKind::Reply(_)) || self.delivery().is_some()
    }

    /// Set if it replies to a pull.
    pub(crate) fn delivery(self) -> Option<Delivery> {
        match self {
            GossipKind::Part(delivery)
            | GossipKind::Busy(delivery)
            | GossipKind::Ready(delivery) => Some(delivery),
            _ => None,
        }
    }

    /// The token in the header of such a message, if it has one.
    pub(crate) fn token(self, header: &Header<'_>) -> Option<Token> {
        (self.is_reply() || self == GossipKind::FollowUp).then_some(Token(header.nonce))
    }
}

impl PullStep {
    /// Whether the reader will renew the window.
    pub(crate) fn offers_credit(self) -> bool {
        matches!(
            self,
            PullStep::Open { offers_credit: true, .. } | PullStep::Credit { closes: false, .. }
        )
    }
}

impl Window {
    /// The reply has no deltas, and only says whether there are any. It is not 0 on the wire, which
    /// would mean that no reply is wanted.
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

    /// The window of each of `count` requests that share this one.
    pub(crate) fn share(self, count: usize) -> Window {
        Window(self.0.div_ceil(count.max(1)))
    }
}

impl Token {
    /// What a node echoes before the peer has replied.
    pub(crate) const NONE: Token = Token(0);

    /// The value for [`Header::echo`].
    pub(crate) fn echo(self) -> u64 {
        self.0
    }
}

impl<'a> Gossip<'a> {
    /// Whether this is a request or a pull. For a message that is dropped before it is admitted.
    pub(crate) fn wants_reply(&self) -> bool {
        !self.is_reply && self.wants > 0
    }

    /// A request. Only that of a leave has deltas.
    pub(crate) fn request(
        have: Option<Digest<'a>>,
        give: Vec<LogDelta<'a>>,
        window: Window,
    ) -> Self {
        Gossip { have, give, wants: window.0 as u64, ..Gossip::default() }
    }

    /// A message of a reply. The first has the digest, and the `window` for a follow-up.
    pub(crate) fn reply(
        have: Option<Digest<'a>>,
        give: Vec<LogDelta<'a>>,
        window: Option<Window>,
    ) -> Self {
        let wants = window.map_or(0, |window| window.0 as u64);
        Gossip { is_reply: true, have, give, wants, ..Gossip::default() }
    }

    /// A push, or without deltas a list. It is a follow-up if its header echoes a token.
    pub(crate) fn push(list: Option<Digest<'a>>, give: Vec<LogDelta<'a>>) -> Self {
        Gossip { have: list, give, ..Gossip::default() }
    }

    /// An offer that a stream follows. Its parts echo the nonce of this message.
    pub(crate) fn stream_offer(offer: LogDelta<'a>) -> Self {
        Gossip { part: Part { more: true, ..Part::default() }, ..Gossip::push(None, vec![offer]) }
    }

    /// The offer, if a stream follows this push. A follow-up whose token has expired differs from it
    /// only by its echo.
    fn streamed_offer(&self, header: &Header<'_>) -> Option<&LogDelta<'a>> {
        self.give.first().filter(|delta| self.part.more && header.echo == 0 && delta.is_offer())
    }

    /// The owner of the first delta, if this has the form of a part of a stream.
    pub(crate) fn streamed_owner(&self) -> Option<&str> {
        let is_part = self.is_reply && self.wants > 0 && self.have.is_none();
        self.give.first().filter(|_| is_part).map(|delta| &*delta.node_id)
    }

    /// A hand-back, for a message whose header has this nonce.
    pub(crate) fn hand_back(offer: LogDelta<'a>, nonce: u64) -> Self {
        Gossip::push(Some(Digest::of_logs(nonce, Vec::new(), Vec::new())), vec![offer])
    }

    /// The offer, if this push is a hand-back. An owner's own offer may have an empty list too,
    /// because its version is in the header.
    fn handed_back(&self, header: &Header<'_>) -> Option<&LogDelta<'a>> {
        self.have.as_ref().filter(|list| list.versions.listed.is_empty())?;
        self.give.first().filter(|delta| delta.is_offer() && delta.node_id != header.sender.node_id)
    }

    /// A pull, a credit or a receipt. Encode it with [`Annex::Pull`].
    pub(crate) fn pull(step: PullStep, have: Digest<'a>, window: Window) -> Self {
        let (index, more) = match step {
            PullStep::Open { asks_to_fetch, .. } => (0, asks_to_fetch),
            PullStep::Credit { parts, .. } => (parts, false),
            PullStep::Receipt { parts, allows_push } => (parts, allows_push),
        };
        let part = Part { index, last: !step.offers_credit(), more };
        Gossip { part, ..Gossip::request(Some(have), Vec::new(), window) }
    }

    /// A message of the reply to a pull. Without deltas, it is "busy" if encoded with
    /// [`Annex::Busy`], and otherwise "ready" unless it is the first.
    pub(crate) fn part(part: Part, give: Vec<LogDelta<'a>>, max_credit: Option<Window>) -> Self {
        Gossip { part, ..Gossip::reply(None, give, max_credit) }
    }
}
