//! Distinguishes a small MTU from other causes of loss.

use std::net::SocketAddr;

use chitchat_transport::SmallMtu;

use super::probe::MIN_PROBE_LEN;

/// Common MTUs, descending.
const COMMON_MTUS: [usize; 8] = [1_500, 1_450, 1_400, 1_350, 1_280, 1_200, 1_000, 576];
/// How many times in a row a size must be lost, while smaller ones pass, before the MTU is blamed.
///
/// With far fewer rounds, random loss would look like a small MTU. Each further round delays the
/// diagnosis by a round trip and `NEXT_ECHO_TIMEOUT`.
const ROUNDS: usize = 10;

/// Returns a finding if a small MTU keeps datagrams of `longest` bytes from reaching `addr`.
///
/// `probe` sends a burst of datagrams with the given lengths, and returns the lengths of those that
/// the peer echoed.
pub(super) async fn search<F: Future<Output = Vec<usize>>>(
    addr: SocketAddr,
    longest: usize,
    mut probe: impl FnMut(Vec<usize>) -> F,
) -> Option<SmallMtu> {
    // Send small probes first. Their echo proves that the peer supports probes, and is really at
    // this address.
    let small_echoes = probe(vec![MIN_PROBE_LEN; 2]).await;
    if small_echoes.is_empty() {
        return None;
    }

    let large_echoes = probe(vec![longest]).await;
    if !large_echoes.is_empty() {
        return None;
    }

    let common_lens = COMMON_MTUS.map(|mtu| mtu - SmallMtu::headers(addr));
    let mut lengths = vec![longest];
    lengths.extend(common_lens.into_iter().filter(|len| *len < longest));
    // Repeat the smallest length three times. Its four probes together are longer than `longest`,
    // which the check for a full queue below needs.
    lengths.extend([common_lens[COMMON_MTUS.len() - 1]; 3]);

    let mut echoed = Vec::new();
    for _ in 0..ROUNDS {
        let round = probe(lengths.clone()).await;
        // A full queue also drops large datagrams first. But it would not then pass as many bytes
        // in small probes right behind them, as a path with a small MTU does.
        let may_be_full_queue = round.iter().sum::<usize>() < longest;
        if round.contains(&longest) || may_be_full_queue {
            return None;
        }
        echoed.extend(round);
    }

    let works = *echoed.iter().max()?;
    let lost = *lengths.iter().rfind(|len| **len > works)?;

    // On a very lossy path, these losses prove nothing. So four in five of the probes that fit must
    // have been echoed.
    let expected = ROUNDS * lengths.iter().filter(|len| **len <= works).count();
    let is_conclusive = echoed.len() * 5 >= expected * 4;
    is_conclusive.then(|| SmallMtu::of_datagrams(addr, lost, Some(works)))
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

    use super::*;

    /// `passes` gets the length of a datagram, and the bytes that have passed before it.
    async fn mtu(mut passes: impl FnMut(usize, usize) -> bool) -> Option<usize> {
        let probe = |lengths: Vec<usize>| {
            let mut echoed = Vec::new();
            for len in lengths {
                if passes(len, echoed.iter().sum()) {
                    echoed.push(len);
                }
            }
            ready(echoed)
        };
        search(([192, 0, 2, 1], 7).into(), 1_600, probe).await?.works
    }

    #[tokio::test]
    async fn the_mtu_that_is_named_works() {
        for (actual, named) in [(1_500, 1_500), (1_420, 1_400), (1_280, 1_280), (600, 576)] {
            assert_eq!(mtu(|len, _| len + 28 <= actual).await, Some(named));
        }
    }

    #[tokio::test]
    async fn silence_full_queues_and_random_loss_are_not_blamed_on_the_mtu() {
        assert_eq!(mtu(|len, before| before + len < 1_550).await, None);
        let mut count = 0_u64;
        for percent in (0..=100).cycle().take(2_000) {
            let passes = |_, _| {
                count += 1;
                BuildHasherDefault::<DefaultHasher>::new().hash_one(count) % 100 >= percent
            };
            assert_eq!(mtu(passes).await, None, "{percent} % loss");
        }
    }
}
