//! The tree alone, without nodes or time.
#![allow(clippy::indexing_slicing, clippy::unwrap_used)]

use std::collections::VecDeque;

use super::*;

const FANOUT: usize = 3;

fn coordinates(count: usize) -> Vec<Coordinate> {
    (0..count).map(|node| Coordinate::of(&format!("node-{node}"))).collect()
}

fn tree_of(
    all: &[Coordinate],
    node: usize,
) -> Tree<impl Iterator<Item = (Coordinate, usize)> + Clone> {
    let peers = all.iter().copied().zip(0..).filter(move |(_, peer)| *peer != node);
    Tree { own: all[node], peers, width: GROUP_SIZE }
}

/// The hops after which each push of a write arrives at each node.
fn spread(all: &[Coordinate], owner: usize, rank: impl Fn(usize, usize) -> usize) -> Vec<Vec<u32>> {
    let mut arrivals = vec![Vec::new(); all.len()];
    let mut senders = VecDeque::from([(owner, ROOT, 0)]);
    while let Some((sender, depth, hops)) = senders.pop_front() {
        let candidate = |peer| Candidate::Reachable(rank(sender, peer));
        let recipients = tree_of(all, sender).recipients(depth, FANOUT, candidate);
        assert!(!recipients.expects_gaps);
        assert!(recipients.peers.len() < GROUP_SIZE + 10, "{recipients:?}");
        for peer in recipients.peers {
            arrivals[peer].push(hops + 1);
            senders.push_back((peer, depth_after(all[sender], all[peer]), hops + 1));
        }
    }
    arrivals
}

#[test]
fn each_node_gets_one_push_whichever_members_serve_the_branches() {
    let ranks: [fn(usize, usize) -> usize; 2] = [|_, _| 0, |from, to| (from + 1) * to % 7];
    for count in (2..=64).chain([100, 333, 1_000]) {
        let all = coordinates(count);
        for (owner, rank) in [(0, ranks[0]), (count / 2, ranks[1])] {
            let mut arrivals = spread(&all, owner, rank);
            assert!(arrivals.remove(owner).is_empty(), "{count} nodes");
            assert!(arrivals.iter().all(|hops| hops.len() == 1), "{count} nodes: {arrivals:?}");
            let most_hops = if count <= GROUP_SIZE { 1 } else { count.ilog2() };
            assert!(arrivals.concat().iter().all(|hops| *hops <= most_hops), "{count} nodes");
        }
    }
}

#[test]
fn coordinates_are_the_same_in_every_build() {
    assert_eq!(Coordinate::of("node-0"), Coordinate(2_147_889_344_157_549_554));
}

#[test]
fn a_branch_goes_to_its_best_member_and_one_without_any_is_reported() {
    let all = coordinates(100);
    let tree = tree_of(&all, 0);
    let far: Vec<usize> = (1..100).filter(|peer| all[0].shared_bits(all[*peer]) == 0).collect();
    let best = *far.last().unwrap();
    assert_eq!(
        tree.recipients(ROOT, FANOUT, |peer| Candidate::Reachable(peer != best)).peers[0],
        best
    );

    for (candidate, expects_gaps) in [(Candidate::Unreachable, true), (Candidate::Skipped, false)] {
        let of = |peer| if far.contains(&peer) { candidate } else { Candidate::Reachable(()) };
        let recipients = tree.recipients(ROOT, FANOUT, of);
        assert_eq!(recipients.expects_gaps, expects_gaps);
        assert!(recipients.peers.iter().all(|peer| !far.contains(peer)));
        let in_next = |peer: &&usize| all[0].shared_bits(all[**peer]) == 1;
        let count = recipients.peers.iter().filter(in_next).count();
        assert_eq!(count, if expects_gaps { FANOUT } else { 1 });
        assert!(!tree.recipients(1, FANOUT, of).expects_gaps, "the branch is not its task");
    }
}

#[test]
fn each_node_is_the_neighbour_of_two() {
    for count in [2, 3, 9, 100] {
        let all = coordinates(count);
        let mut listed = vec![0; count];
        for peer in (0..count).flat_map(|node| tree_of(&all, node).neighbours(|_| true)) {
            listed[peer] += 1;
        }
        assert_eq!(listed, vec![2.min(count - 1); count]);
    }
}
