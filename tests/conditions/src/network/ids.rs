//! QUIC connection ids that are the same in every run.

use std::time::Duration;

use quinn::{ConnectionId, ConnectionIdGenerator};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

pub(super) struct SeededIds {
    rng: SmallRng,
    len: usize,
}

impl SeededIds {
    pub(super) fn new(seed: u64, len: usize) -> Self {
        Self { rng: SmallRng::seed_from_u64(seed), len }
    }
}

impl ConnectionIdGenerator for SeededIds {
    fn generate_cid(&mut self) -> ConnectionId {
        let mut bytes = vec![0; self.len];
        self.rng.fill_bytes(&mut bytes);
        ConnectionId::new(&bytes)
    }

    fn cid_len(&self) -> usize {
        self.len
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}
