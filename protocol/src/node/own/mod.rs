//! This node's own identity and state: its incarnation, log, credential and addresses.

mod addresses;
pub(super) mod conflict;
pub(super) mod credential;
pub(super) mod identity;
pub(super) mod leave;
mod stop;
pub(super) mod wall_clock;
pub(super) mod writes;

use rand::RngExt;

use crate::addresses::Addresses;
use crate::config::Config;
use crate::id::Incarnation;
use crate::limits::LinkLimits;
use crate::log::{OwnLog, Owner};
use crate::node::exchange::tokens::Tokens;
use crate::node::own::credential::Credentials;
use crate::node::own::identity::Identity;
use crate::node::publish;
use crate::time::{Timestamp, WallClock};
use crate::wire;

/// The data that this node owns, as opposed to its copies of other nodes' data.
#[derive(Debug)]
pub(super) struct OwnNode {
    pub(super) cluster_id_hash: u64,
    /// Validates the addresses of peers (rule P6).
    pub(super) tokens: Tokens,
    pub(super) wall_clock: WallClock,
    pub(super) identity: Identity,
    pub(super) log: OwnLog,
    pub(super) credentials: Credentials,
    /// Decides what this node advertises, and which addresses of its peers it uses.
    pub(super) addresses: Addresses,
}

impl OwnNode {
    pub(super) fn new(
        config: &Config,
        link: LinkLimits,
        rng: &mut impl RngExt,
        now: Timestamp,
    ) -> OwnNode {
        let generation_id = config.generation_id.unwrap_or(config.wall_clock_ms);
        let incarnation = Incarnation { generation_id, boot: rng.random() };

        let addresses = Addresses::new(config);
        let reserved = publish::reserved_entries(&addresses, config);
        let entries = reserved.into_iter().chain(publish::initial_entries(config));

        OwnNode {
            cluster_id_hash: wire::cluster_id_hash(&config.cluster_id),
            tokens: Tokens::new(rng.random(), rng.random()),
            wall_clock: WallClock::new(config.wall_clock_ms, now),
            identity: Identity::new(incarnation, config.gossip_interval, now),
            log: OwnLog::new(config.own_limits(link), entries, now),
            credentials: Credentials::default(),
            addresses,
        }
    }

    /// Returns whether this node reads the cluster's state without announcing itself.
    ///
    /// That is the case while another process uses its id, or it is waiting for a credential.
    pub(super) fn is_observer(&self) -> bool {
        let Credentials { notary, own, .. } = &self.credentials;
        let needs_credential = notary.is_some() && own.is_none();
        self.identity.is_yielding() || needs_credential
    }

    /// Switches to a new incarnation, whose log starts with all current keys.
    pub(super) fn bump(&mut self, generation_id: u64, boot: u64, config: &Config, now: Timestamp) {
        self.identity.bump(generation_id, boot, now);
        self.credentials.drop_own();
        self.log.restart(publish::reserved_entries(&self.addresses, config), now);
    }

    /// Creates the signed summary (*head*) of the log. Call this before sending any of it (rule
    /// O3).
    pub(super) fn seal(&mut self, config: &Config) {
        let owner = Owner {
            cluster_id: &config.cluster_id,
            node_id: &config.node_id,
            incarnation: self.identity.incarnation,
        };
        let Credentials { notary, own, .. } = &self.credentials;
        self.log.seal(|head| notary.as_ref()?.sign(&head.to_sign(&owner, own.as_deref()?)));
    }
}
