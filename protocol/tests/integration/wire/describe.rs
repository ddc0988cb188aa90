//! Describes a message as the Python decoder does, with the field names of
//! docs/internals/wire-format.md.

use std::time::Duration;

use chitchat_protocol::digest::{Cell, Digest, Heartbeat, LogState, Scope};
use chitchat_protocol::message::{Content, Header, Message, Rejection};
use chitchat_protocol::wire::WIRE_VERSION_MIN;
use chitchat_protocol::{DeltaOp, Head, Incarnation, LogDelta, Progress};
use serde_json::{Value, json};

use super::hex;

fn hexadecimal(value: u64) -> String {
    format!("{value:016x}")
}

pub(super) fn message(message: &Message<'_>, compressed: bool) -> Value {
    let header = &message.header;
    let ages = Ages { tenth: header.gossip_interval / 10 };
    let (kind, body) = match &message.content {
        Content::Rejected { reason } => {
            let reason = match reason {
                Rejection::GenerationFromTheFuture => "generation_from_the_future",
                Rejection::TooManyNodes => "too_many_nodes",
                other => panic!("{other:?}"),
            };
            ("rejected", json!({ "reason": reason }))
        }
        Content::Gossip(it) => {
            let part = json!({
                "index": it.part.index, "last": it.part.last, "more": it.part.more,
            });
            let gossip = json!({
                "is_reply": it.is_reply,
                "part": part,
                "wants": it.wants,
                "have": it.have.as_ref().map(|have| ages.digest(have)),
                "give": it.give.iter().map(|delta| ages.delta(delta)).collect::<Vec<_>>(),
                "annex": null,
            });
            ("gossip", gossip)
        }
    };
    let mut all = ages.header(header);
    all.as_object_mut().unwrap().extend(body.as_object().unwrap().clone());
    json!({
        "version": WIRE_VERSION_MIN,
        "kind": kind,
        "compressed": compressed,
        "reads": [header.versions.oldest(), header.versions.newest()],
        "cluster_id_hash": hexadecimal(header.cluster_id_hash),
        "nonce": hexadecimal(header.nonce),
        "echo": hexadecimal(header.echo),
        "body": all,
    })
}

/// Ages are in tenths of the sender's interval.
struct Ages {
    tenth: Duration,
}

impl Ages {
    fn of(&self, age: Duration) -> u64 {
        u64::try_from(age.as_micros() / self.tenth.as_micros()).unwrap()
    }

    fn header(&self, header: &Header<'_>) -> Value {
        let sender = &header.sender;
        let is_named = sender.place.is_none();
        let about_you = header.about_you.as_ref().map(|it| {
            let proof = it.proof.as_ref().map(
                |proof| json!({ "credential": hex(&proof.credential), "head": head(&proof.head) }),
            );
            json!({
                "incarnation": incarnation(&it.incarnation),
                "heartbeat": it.heartbeat,
                "age": it.age.map(|age| self.of(age)),
                "version": it.version,
                "proof": proof,
            })
        });
        json!({
            "interval_ms": u64::try_from(header.gossip_interval.as_millis()).unwrap(),
            "sender": {
                "node_id": is_named.then_some(&*sender.node_id),
                "incarnation": is_named.then(|| incarnation(&sender.incarnation)),
                "position": sender.place,
                "heartbeat": sender.heartbeat,
                "age": self.of(sender.age),
                "version": sender.version,
            },
            "observer": header.observer,
            "observed": header.your_addr.map(|addr| addr.to_string()),
            "about_you": about_you,
        })
    }

    fn digest(&self, digest: &Digest<'_>) -> Value {
        let hashes = |hashes: &[u32]| -> Vec<String> {
            hashes.iter().map(|hash| format!("{hash:08x}")).collect()
        };
        let scope = match &digest.scope {
            Scope::Set { fingerprint, first, count } => json!({
                "kind": "set", "fingerprint": hexadecimal(*fingerprint), "first": first, "count": count,
            }),
            Scope::Range { start, end, hashes: it } => json!({
                "kind": "range", "start": start, "end": end, "hashes": hashes(it),
            }),
            Scope::Hashes { nonce, hashes: it } => json!({
                "kind": "some", "nonce": hexadecimal(*nonce), "hashes": hashes(it),
            }),
            Scope::AsRequested { count, same_set } => json!({
                "kind": "request", "count": count, "same_set": same_set,
            }),
            Scope::UnknownSet => json!({ "kind": "unknown_set" }),
        };
        let heartbeats = &digest.heartbeats;
        let has_not_alive = heartbeats.cells.contains(&Cell::NotAlive);
        let newer = |(at, it): &(u32, Cell)| json!({ "position": at, "cell": cell(it) });
        let listed = |it: &Heartbeat| {
            let age = it.age.map(|age| self.of(age));
            json!({ "position": it.position, "heartbeat": it.heartbeat, "age": age })
        };
        let version_hashes = digest.versions.hashes.iter().map(|hash| format!("{hash:04x}"));
        json!({
            "scope": scope,
            "cells": heartbeats.cells.iter().map(cell).collect::<Vec<_>>(),
            "silent": has_not_alive.then(|| format!("{:08x}", heartbeats.not_alive)),
            "newer": heartbeats.newer.iter().map(newer).collect::<Vec<_>>(),
            "listed": heartbeats.listed.iter().map(listed).collect::<Vec<_>>(),
            "version_hashes": version_hashes.collect::<Vec<_>>(),
            "versions": digest.versions.listed.iter().map(log_state).collect::<Vec<_>>(),
        })
    }

    fn delta(&self, delta: &LogDelta<'_>) -> Value {
        let entries = delta.entries.iter().map(|entry| {
            let (value, lease) = match &entry.op {
                DeltaOp::Delete => (None, None),
                DeltaOp::Set { value, lease } => (Some(value), lease.as_ref()),
            };
            let lease = lease.map(|it| json!({ "ttl_ms": it.ttl_ms, "left_ms": it.left_ms }));
            json!({ "version": entry.version, "key": entry.key, "value": value, "lease": lease })
        });
        json!({
            "node_id": delta.node_id,
            "incarnation": incarnation(&delta.incarnation),
            "heartbeat": delta.heartbeat,
            "age": delta.age.map(|age| self.of(age)),
            "head": head(&delta.head),
            "from": delta.from,
            "to": delta.to,
            "credential": delta.credential.as_ref().map(|it| hex(it)),
            "kept": delta.kept,
            "entries": entries.collect::<Vec<_>>(),
        })
    }
}

fn incarnation(it: &Incarnation) -> Value {
    json!({ "generation": it.generation_id, "boot": hexadecimal(it.boot) })
}

fn cell(cell: &Cell) -> Value {
    match cell {
        Cell::Live { heartbeat, age } => json!({ "heartbeat": heartbeat, "age": age }),
        Cell::NotAlive => json!("silent"),
    }
}

fn log_state(it: &LogState) -> Value {
    let progress = it.progress.as_deref().map(|Progress { to, max_watermark, head, early }| {
        let early = early.map(|(from, to)| [from, to]);
        json!({ "to": to, "max_watermark": max_watermark, "head": head, "early": early })
    });
    json!({ "position": it.position, "version": it.version, "progress": progress })
}

fn head(head: &Head) -> Value {
    json!({
        "version": head.version,
        "last_gc_version": head.watermark,
        "credential_version": head.credential_version,
        "entries": head.entries,
        "bytes": head.bytes,
        "root": hex(&head.root),
        "signature": head.signature.as_ref().map(|it| hex(it)),
    })
}
