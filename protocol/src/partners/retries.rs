//! Limits how often dead members are contacted (rule P2).
//!
//! A dead member may only be partitioned, so it is retried until it is removed. However, each
//! attempt may be a handshake that is retransmitted for seconds, and the longer a member has been
//! silent, the less a few more seconds matter. Each member therefore has a *backoff* that grows
//! with its silence. The live nodes collectively try it about once per backoff, and a single node
//! makes at most one attempt within the shortest backoff.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;

use crate::tuning::retry_backoff;

/// Spaces one node's attempts evenly. A random draw in each round would leave long gaps.
#[derive(Clone, Debug, Default)]
pub(crate) struct Retries {
    /// The progress towards the next attempt, from 0 to 1. It starts at a random value, so that
    /// nodes which have lost the same peers take turns.
    earned: Option<f64>,
}

impl Retries {
    /// Returns the peer to retry in this round, if any. Call this once per round.
    ///
    /// `gone` lists the candidates, each with the time for which it has been silent.
    pub(crate) fn choose<'a, T>(
        &mut self,
        gone: &'a [(T, Duration)],
        live_count: usize,
        interval: Duration,
        rng: &mut impl RngExt,
    ) -> Option<&'a T> {
        let earned = self.earned.get_or_insert(rng.random());

        // Compute this node's share of the cluster's attempts per round.
        let per_round = |silence| interval.div_duration_f64(retry_backoff(silence, interval));
        let rates = gone.iter().map(|(_, silence)| per_round(*silence));
        let highest = rates.clone().reduce(f64::max)?;
        let share = rates.sum::<f64>() / (live_count + 1) as f64;

        *earned += share.min(highest);
        if *earned < 1.0 {
            return None;
        }
        *earned -= 1.0;
        let (peer, _) = gone.choose_weighted(rng, |(_, silence)| per_round(*silence)).ok()?;
        Some(peer)
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;
    use crate::salt::salted;

    const INTERVAL: Duration = Duration::from_millis(500);

    /// Returns how often each of the peers is tried in 6,000 rounds, by the seconds of its silence.
    fn tries<const N: usize>(silences: [u64; N], live_count: usize) -> [usize; N] {
        let gone: Vec<_> = silences.into_iter().map(Duration::from_secs).enumerate().collect();
        let mut retries = Retries::default();
        let mut rng = StdRng::seed_from_u64(salted(1));
        let mut tries = [0; N];
        for _ in 0..6_000 {
            if let Some(peer) = retries.choose(&gone, live_count, INTERVAL, &mut rng) {
                tries[*peer] += 1;
            }
        }
        tries
    }

    #[test]
    fn the_live_nodes_share_the_tries_of_a_member() {
        assert_eq!([0, 9].map(|live_count| tries([60], live_count)), [[600], [60]]);
    }

    #[test]
    fn a_recent_loss_comes_first_and_does_not_displace_an_old_one() {
        let [recent, old] = tries([0, 72_000], 0);
        assert_eq!(recent + old, 6_000);
        assert!((50..150).contains(&old), "{old}");
    }
}
