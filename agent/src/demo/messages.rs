//! What the demo and its nodes send each other, as lines of JSON.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::UNIX_EPOCH;

use chitchat_admin::api::Status;
use serde::{Deserialize, Serialize};

use crate::exit::Failure;

/// In bytes, just below the default limit of a value.
pub(super) const LARGE_VALUE_LEN: usize = 1_000_000;

/// From the demo to a node, which sends one [`Report::Reply`] for each.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Write {
        key: String,
        value: String,
    },
    Broadcast {
        text: String,
    },
    Leave,
    /// Blocks the node's thread until the next request, where a process cannot be suspended.
    Pause,
    Resume,
}

impl Request {
    /// Writes random letters, so that the value is always new, and hardly compresses.
    pub(super) fn large_write() -> Result<Request, Failure> {
        let mut bytes = vec![0; LARGE_VALUE_LEN];
        getrandom::fill(&mut bytes).map_err(Failure::failed)?;
        let value = bytes.iter().map(|byte| char::from(b'a' + byte % 26)).collect();
        Ok(Request::Write { key: "blob".to_owned(), value })
    }
}

/// From a node to the demo.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Report {
    Reply(Result<(), String>),
    View(View),
}

/// The cluster as one node sees it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct View {
    /// By name, including the node itself.
    pub(super) members: BTreeMap<String, Member>,
    /// The latest that have not expired, newest first.
    pub(super) broadcasts: Vec<Entry>,
    /// When the node last rejected a peer's certificate.
    pub(super) rejected_at_ms: Option<f64>,
    /// How often the node has marked a member dead.
    pub(super) failures: u64,
}

/// What a node knows about a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) status: Status,
    /// Those that it advertises.
    pub(super) addrs: Vec<SocketAddr>,
    /// `quic` or `tcp-tls`, if the node has a connection to it.
    pub(super) transport: Option<String>,
    pub(super) port_closed: bool,
    pub(super) bytes_received: u64,
    /// Equal on all nodes that have the same keys of this member.
    pub(super) checksum: String,
    /// The latest, newest first.
    pub(super) keys: Vec<Entry>,
}

/// A key or a broadcast on one node. Long texts are cut.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The same on all nodes.
    pub(super) id: String,
    pub(super) owner: String,
    /// `None` for a broadcast.
    pub(super) key: Option<String>,
    pub(super) value: String,
    /// In bytes, before it was cut.
    pub(super) value_len: usize,
    /// When the node wrote or first read it.
    pub(super) seen_at_ms: f64,
    /// Whether the node has written it since its start. The demo adds the node's earlier broadcasts.
    pub(super) written_here: bool,
    /// When its owner wrote it. The demo adds this, unless a restart has erased the owner's key.
    pub(super) written_at_ms: Option<f64>,
    /// From the write to its arrival. The demo adds this too.
    pub(super) delay_ms: Option<f64>,
}

impl View {
    pub(super) fn live_members(&self) -> impl Iterator<Item = (&String, &Member)> {
        self.members.iter().filter(|(_, member)| member.status == Status::Alive)
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.members.values().flat_map(|member| &member.keys).chain(&self.broadcasts)
    }

    pub(super) fn entries_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.members.values_mut().flat_map(|member| &mut member.keys).chain(&mut self.broadcasts)
    }
}

/// The wall clock, which all processes of the demo share.
pub(super) fn now_ms() -> f64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64() * 1e3
}
