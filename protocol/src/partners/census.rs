//! How many of the live members this node can reach (rule P7). Counted in each round.

use crate::partners::Network;
use crate::time::Timestamp;

/// Members are *many* if they are at least one in this number, and at least two. A network is
/// restricted if many do not answer, because random draws would then often fail.
const MANY_ONE_IN: usize = 4;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Census {
    pub(super) live: usize,
    /// When many new members last appeared at once. They may be a site with a single link to this
    /// one.
    pub(super) grown_at: Option<Timestamp>,
    /// The number of live members without a usable address.
    pub(super) out_of_reach: usize,
    pub(super) is_restricted: bool,
    /// The network is restricted, and only a few members have ever answered: its hubs.
    pub(super) is_spoke: bool,
}

impl Census {
    pub(super) fn update<'a>(&mut self, network: impl Network<'a>) {
        let (members, now) = (network.members(), network.now());
        let live = members.live();
        let has_grown = is_many(live.saturating_sub(self.live), live);
        let grown_at = if has_grown { Some(now) } else { self.grown_at };
        let (mut counted, mut out_of_reach, mut asked, mut silent) = (0, 0, 0, 0);
        let (mut samples, mut never_heard) = (0, 0);
        let mut heard = 0;
        for (_, member) in members.iter().filter(|(_, member)| member.is_live()) {
            counted += 1;
            let reach = &member.contact.reach;
            heard += usize::from(reach.was_heard());
            if !network.is_within_reach(member) {
                out_of_reach += 1;
            } else if reach.misses(now) > 0 || reach.asked_at() > grown_at.unwrap_or(Timestamp::MIN)
            {
                asked += 1;
                silent += usize::from(reach.misses(now) > 0);
                samples += usize::from(reach.is_sample);
                never_heard += usize::from(reach.misses(now) > 0 && !reach.was_heard());
            }
        }
        debug_assert_eq!(counted, live, "the count of live members is wrong");
        // Once restricted, a node prefers the peers that it has heard. Their replies would hide
        // that the others still do not answer.
        let is_restricted = is_many(silent, asked)
            || is_many(out_of_reach, live)
            || self.is_restricted && is_many(never_heard, samples);
        if is_restricted != self.is_restricted {
            tracing::debug!(
                is_restricted,
                live,
                out_of_reach,
                asked,
                silent,
                "the network has changed"
            );
        }
        let is_spoke = is_restricted && !is_many(heard, live);
        *self = Census { live, grown_at, out_of_reach, is_restricted, is_spoke };
    }
}

fn is_many(part: usize, whole: usize) -> bool {
    part >= 2 && part * MANY_ONE_IN >= whole
}
