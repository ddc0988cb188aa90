//! Converts a decoded message, which borrows from its buffer, into one that owns its data.

use std::borrow::Cow;

use crate::digest::{Digest, Scope};
use crate::log::LogDelta;
use crate::message::{Content, Gossip, Header, Message, Proof, SelfReport, SenderEntry};

impl Message<'_> {
    /// Converts all borrowed data to owned data.
    pub fn into_owned(self) -> Message<'static> {
        let content = match self.content {
            Content::Rejected { reason } => Content::Rejected { reason },
            Content::Gossip(Gossip { is_reply, part, have, give, wants }) => {
                Content::Gossip(Gossip {
                    is_reply,
                    part,
                    have: have.map(owned_digest),
                    give: give.into_iter().map(LogDelta::into_owned).collect(),
                    wants,
                })
            }
        };
        Message { header: owned_header(self.header), content }
    }
}

fn owned_text(text: Cow<'_, str>) -> Cow<'static, str> {
    Cow::Owned(text.into_owned())
}

fn owned_header(header: Header<'_>) -> Header<'static> {
    let sender = header.sender;
    Header {
        cluster_id_hash: header.cluster_id_hash,
        nonce: header.nonce,
        echo: header.echo,
        versions: header.versions,
        gossip_interval: header.gossip_interval,
        sender: SenderEntry {
            node_id: owned_text(sender.node_id),
            incarnation: sender.incarnation,
            place: sender.place,
            heartbeat: sender.heartbeat,
            age: sender.age,
            version: sender.version,
        },
        observer: header.observer,
        your_addr: header.your_addr,
        about_you: header.about_you.map(owned_report),
    }
}

fn owned_report(report: SelfReport<'_>) -> SelfReport<'static> {
    SelfReport {
        incarnation: report.incarnation,
        heartbeat: report.heartbeat,
        age: report.age,
        version: report.version,
        proof: report.proof.map(|proof| Proof {
            credential: Cow::Owned(proof.credential.into_owned()),
            head: Cow::Owned(proof.head.into_owned()),
        }),
    }
}

fn owned_digest(digest: Digest<'_>) -> Digest<'static> {
    let scope = match digest.scope {
        Scope::Range { start, end, hashes } => {
            Scope::Range { start: owned_text(start), end: end.map(owned_text), hashes }
        }
        Scope::Set { fingerprint, first, count } => Scope::Set { fingerprint, first, count },
        Scope::Hashes { nonce, hashes } => Scope::Hashes { nonce, hashes },
        Scope::AsRequested { count, same_set } => Scope::AsRequested { count, same_set },
        Scope::UnknownSet => Scope::UnknownSet,
    };
    Digest { scope, heartbeats: digest.heartbeats, versions: digest.versions }
}
