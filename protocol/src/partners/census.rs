//! Counts how many of the live members this node can reach (rule P7).
//!
//! If many are unreachable, for example because of NAT, the network is *restricted*. The node then
//! prefers peers that have replied, because choosing at random would often waste a round.

use crate::partners::Network;
use crate::time::Timestamp;

/// Members count as *many* if they are at least one in this number, and at least two.
const MANY_ONE_IN: usize = 4;

/// The result of the latest count.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Census {
    pub(super) live: usize,
    /// When many new members last appeared in one round. They may belong to a site that has only
    /// one link to this one.
    pub(super) grown_at: Option<Timestamp>,
    /// The number of live members without a usable address.
    pub(super) out_of_reach: usize,
    pub(super) is_restricted: bool,
    /// The network is restricted, and only a few members, the *hubs*, have been in direct contact.
    pub(super) is_spoke: bool,
}

/// The numbers of live members in each category.
#[derive(Default)]
struct Counts {
    live: usize,
    /// Members that have ever sent a direct message.
    heard: usize,
    /// Members without a usable address.
    out_of_reach: usize,
    /// Other members that were contacted since the cluster last grew, or whose reply is overdue.
    asked: usize,
    /// Those of `asked` whose reply is overdue.
    silent: usize,
    /// Those of `asked` that this node contacted before it had received anything from them.
    samples: usize,
    /// Those of `silent` that have never sent a direct message.
    never_heard: usize,
}

impl Counts {
    fn of<'a>(network: impl Network<'a>, grown_at: Timestamp) -> Counts {
        let mut counts = Counts::default();
        for (_, member) in network.members().iter().filter(|(_, member)| member.is_live()) {
            let reach = &member.contact.reach;
            counts.live += 1;
            counts.heard += usize::from(reach.was_heard());

            let is_silent = reach.misses(network.now()) > 0;
            if !network.is_within_reach(member) {
                counts.out_of_reach += 1;
            } else if is_silent || reach.asked_at() > grown_at {
                counts.asked += 1;
                counts.silent += usize::from(is_silent);
                counts.samples += usize::from(reach.is_sample);
                counts.never_heard += usize::from(is_silent && !reach.was_heard());
            }
        }
        counts
    }
}

impl Census {
    /// Counts the members again. Called in each round.
    pub(super) fn update<'a>(&mut self, network: impl Network<'a>) {
        let live = network.members().live();
        let has_grown = is_many(live.saturating_sub(self.live), live);
        let grown_at = if has_grown { Some(network.now()) } else { self.grown_at };

        let counts = Counts::of(network, grown_at.unwrap_or(Timestamp::MIN));
        debug_assert_eq!(counts.live, live, "the count of live members is wrong");
        let Counts { heard, out_of_reach, asked, silent, samples, never_heard, .. } = counts;

        // A restricted node prefers responsive peers, which biases `asked`. Only the unbiased
        // samples show whether the others are still unreachable.
        let stays_restricted = self.is_restricted && is_many(never_heard, samples);
        let is_restricted =
            is_many(silent, asked) || is_many(out_of_reach, live) || stays_restricted;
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
