//! Reports addresses that do not work, in the log and in [`Stats`](crate::Stats).
//!
//! A cluster with wrong addresses looks healthy, because its nodes reuse incoming connections and
//! relay for each other, until the node that holds it together stops. Some mistakes are evident
//! from the settings (`settings.rs`), and the others from requests that fail (`unreachable.rs`).
//! Neither check sends anything.

mod settings;
mod unreachable;

use std::net::SocketAddr;
use std::time::Duration;

use chitchat_protocol::Timestamp;

use crate::logging::Line;
use crate::logging::limit::LogLimiter;
use crate::shared::Shared;
use crate::system::host::HostIps;
use crate::system::link::Sender;
use crate::types::error::CloseReason;

use settings::Settings;
pub use settings::address_warnings;
use unreachable::Unreachable;

/// The minimum time between two checks, each of which visits all members.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The state of both checks.
pub(crate) struct AddressChecks {
    pub(crate) unreachable: Unreachable,
    due: Timestamp,
    /// If not, addresses mean nothing to the operating system, and settings cannot be checked.
    uses_host_network: bool,
    /// See [`Settings::sockets`].
    sockets: Vec<SocketAddr>,
    has_had_peers: bool,
    host: HostIps,
}

impl AddressChecks {
    pub(crate) fn new(sender: &dyn Sender) -> AddressChecks {
        let uses_host_network = sender.uses_host_network();
        let has_sockets = uses_host_network && sender.stats().ip_protocol.is_some();
        AddressChecks {
            unreachable: Unreachable::default(),
            due: Timestamp::MIN,
            uses_host_network,
            sockets: if has_sockets { sender.local_addrs() } else { Vec::new() },
            has_had_peers: false,
            host: HostIps::default(),
        }
    }

    /// Runs the checks if they are due, logs what is new, and updates the node's statistics.
    pub(crate) fn run(
        &mut self,
        shared: &Shared,
        limiter: &mut LogLimiter,
        now: Timestamp,
    ) -> Result<(), CloseReason> {
        if now < self.due {
            return Ok(());
        }
        self.due = now + CHECK_INTERVAL;
        self.host.expire(now);

        let core = shared.core()?;
        self.unreachable.update(&core.node, now);
        self.has_had_peers |= core.node.snapshot().nodes().nth(1).is_some();
        let advertise = core.node.config().advertise_addrs.clone();
        let seeds = core.seeds.addrs();
        let may_have_peers = self.has_had_peers || !core.seeds.are_resolved();
        let families = core.node.families(now);
        drop(core);

        let host_has = |ip| !self.uses_host_network || self.host.contains(ip);
        let settings = Settings {
            sockets: &self.sockets,
            advertise: &advertise,
            seeds: &seeds,
            may_have_peers,
        };
        let mut warnings = settings.warnings(host_has);
        for warning in &warnings {
            if limiter.allow(Line::state("address settings", warning), now).is_some() {
                tracing::warn!("{warning}");
            }
        }

        if let Some(summary) = self.unreachable.summary() {
            let is_own_socket = |addr: &SocketAddr| {
                let has_port = shared.local_addrs.iter().any(|local| local.port() == addr.port());
                has_port && !addr.ip().is_loopback() && host_has(addr.ip())
            };
            let is_foreign = !advertise.iter().all(is_own_socket);
            let is_translated =
                families.iter().flatten().any(|family| family.masqueraded_as.is_some());
            let is_shared = self.unreachable.shares_own_address();
            self.unreachable.log(is_foreign || (is_translated && is_shared), now);
            warnings.push(summary);
        }

        shared.core()?.address_warnings = warnings;
        Ok(())
    }
}
