//! Times single steps of the protocol: two nodes, without a network or a runtime.

use std::hint::black_box;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use chitchat_protocol::message::Message;
use chitchat_protocol::wire::{DecodeLimits, EncodeOptions, Frame};
use chitchat_protocol::{Config, LinkLimits, Node, Origin, Timestamp};

use crate::report::{Line, quantile};

/// Two nodes and a network without delay.
struct Pair {
    nodes: [(SocketAddr, Node); 2],
    now: Timestamp,
    /// The messages since the last call of [`Pair::pass`].
    sent: Vec<Vec<u8>>,
}

impl Pair {
    /// The first node has `keys` keys. The second knows nothing yet.
    fn new(keys: usize) -> anyhow::Result<Pair> {
        let now = Timestamp::from_millis(1_000);
        let addrs = [1, 2].map(|host| SocketAddr::from(([10, 0, 0, host], 7_280)));
        let node = |seed| -> anyhow::Result<Node> {
            let mut config = Config::lan("bench", format!("node-{seed}"));
            config.advertise_addrs = vec![addrs[usize::from(seed == 2)]];
            let mut node = Node::new(config, LinkLimits::new(64 << 10, 4 << 20), seed, now)?;
            node.set_seed_addrs(addrs.to_vec());
            Ok(node)
        };
        let mut first = node(1)?;
        let entry = |index| (format!("key-{index:05}"), format!("value {index} of the first node"));
        first.set_many(&(0..keys).map(entry).collect::<Vec<_>>(), now)?;
        Ok(Pair { nodes: [(addrs[0], first), (addrs[1], node(2)?)], now, sent: Vec::new() })
    }

    fn agrees(&self) -> bool {
        let versions = |node: &Node| -> Vec<u64> {
            node.snapshot().nodes().map(|state| state.max_version()).collect()
        };
        let [(_, one), (_, other)] = &self.nodes;
        versions(one).len() == 2 && versions(one) == versions(other)
    }

    /// Advances time by a tenth of an interval, and delivers all messages and their replies.
    fn pass(&mut self) {
        self.now = self.now + Duration::from_millis(50);
        self.sent.clear();
        let [(addr, one), (other_addr, other)] = &mut self.nodes;
        one.handle_timeout(self.now);
        other.handle_timeout(self.now);
        let mut delivered = usize::MAX;
        while delivered != self.sent.len() {
            delivered = self.sent.len();
            deliver((*addr, one), other, self.now, &mut self.sent);
            deliver((*other_addr, other), one, self.now, &mut self.sent);
        }
        one.publish();
        other.publish();
    }

    /// Passes time until both nodes have the same state.
    fn settle(&mut self) {
        while !self.agrees() {
            self.pass();
        }
    }
}

fn deliver(
    (addr, from): (SocketAddr, &mut Node),
    to: &mut Node,
    now: Timestamp,
    sent: &mut Vec<Vec<u8>>,
) {
    while let Some(transmit) = from.poll_transmit() {
        to.handle_message(&Origin::unverified(addr, 0), &transmit.bytes, now);
        sent.push(transmit.bytes);
    }
}

/// The median duration of a step in microseconds. Repeats it for `time`, and at least once.
fn median_us<T>(
    time: Duration,
    mut prepare: impl FnMut() -> anyhow::Result<T>,
    mut step: impl FnMut(&mut T) -> anyhow::Result<()>,
) -> anyhow::Result<f64> {
    let begin = Instant::now();
    let mut samples = Vec::new();
    while samples.is_empty() || begin.elapsed() < time {
        let mut input = prepare()?;
        let start = Instant::now();
        step(&mut input)?;
        samples.push(start.elapsed().as_secs_f64() * 1e6);
    }
    samples.sort_unstable_by(f64::total_cmp);
    Ok(quantile(&samples, 0.5))
}

/// Times each step with this number of keys.
pub(crate) fn measure(keys: usize, time: Duration) -> anyhow::Result<Line> {
    let mut line = Line::new("steps", "chitchat", format!("{keys} keys"));
    let settle = |pair: &mut Pair| {
        pair.settle();
        Ok(())
    };
    line.figure("join_us", median_us(time, || Pair::new(keys), settle)?);

    let mut pair = Pair::new(keys)?;
    let mut longest = Vec::new();
    while !pair.agrees() {
        pair.pass();
        longest = pair.sent.drain(..).chain([longest]).max_by_key(Vec::len).unwrap_or_default();
    }
    let mut value = 0_u64;
    let write = |(): &mut ()| {
        value += 1;
        let now = pair.now;
        pair.nodes[0].1.set("key-00001", &value.to_string(), now)?;
        pair.nodes[0].1.publish_own();
        pair.settle();
        Ok(())
    };
    line.figure("write_us", median_us(time, || Ok(()), write)?);

    let limits = DecodeLimits::default();
    let message = Message::decode(&longest, &limits).context("a message of this node")?;
    line.count("longest_message", longest.len() as u64);
    for (form, options) in
        [("plain", EncodeOptions::plain()), ("compressed", EncodeOptions::default())]
    {
        let encode = |(): &mut ()| {
            black_box(black_box(&message).encode_with(&options));
            Ok(())
        };
        line.figure(&format!("encode_{form}_us"), median_us(time, || Ok(()), encode)?);
        let bytes = message.encode_with(&options);
        let decode = |(): &mut ()| {
            let frame = Frame::parse(black_box(&bytes), &limits)?;
            black_box(frame.message())?;
            Ok(())
        };
        line.figure(&format!("decode_{form}_us"), median_us(time, || Ok(()), decode)?);
    }
    Ok(line)
}

/// Times the choice of three of 1,000 nodes for a key, with equal and with different weights.
pub(crate) fn measure_placement(time: Duration) -> anyhow::Result<Line> {
    let mut line = Line::new("placement", "chitchat", "1000 nodes".to_owned());
    for (name, weights) in [("rank_us", 1), ("rank_weighted_us", 16)] {
        let nodes: Vec<(String, u32)> =
            (0..1_000).map(|index| (format!("node-{index}"), 1 + index % weights)).collect();
        let mut key = 0_u64;
        let step = |(): &mut ()| {
            key += 1;
            black_box(chitchat::rank(key.to_le_bytes(), &nodes).nth(2));
            Ok(())
        };
        line.figure(name, median_us(time, || Ok(()), step)?);
    }
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_runs_with_any_number_of_keys() {
        for keys in [10, 1_000, 10_000] {
            let line = measure(keys, Duration::ZERO).unwrap();
            let figures = ["join_us", "write_us", "encode_plain_us", "decode_compressed_us"];
            for name in figures {
                assert!(line.0[name].as_f64().unwrap() > 0.0, "{name}: {line:?}");
            }
        }
    }
}
