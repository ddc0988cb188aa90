//! What passes between `spawn_chitchat` and a transport. Programs cannot name these types.

use std::net::SocketAddr;

use chitchat::__internal::is_virtual_time;
use chitchat::transport::Transport;

use super::faults::{Fault, Faulty};
use crate::config::Settings;

/// How to start a node. A transport that wraps another adjusts the plan, and passes it on.
pub struct Plan {
    pub(crate) settings: Settings,
    pub(super) faults: Vec<Fault>,
    pub(super) tokio_clock: bool,
}

impl Plan {
    pub(crate) fn new(settings: Settings) -> Plan {
        // 0.13 follows paused time on every transport, so its configuration has no option for that.
        Plan { settings, faults: Vec::new(), tokio_clock: is_virtual_time() }
    }

    pub(super) async fn start(self, transport: impl Transport) -> anyhow::Result<Nodes> {
        let builder = self.settings.native();
        let config = if self.tokio_clock { builder.tokio_clock() } else { builder }.build()?;
        let native = if self.faults.is_empty() {
            chitchat::spawn(config, transport).await?
        } else {
            chitchat::spawn(config, Faulty { inner: transport, faults: self.faults }).await?
        };
        Ok(Nodes {
            native,
            #[cfg(feature = "bridge")]
            old: None,
        })
    }
}

/// The native node of a handle and, on a bridge, the old one.
pub struct Nodes {
    pub(crate) native: chitchat::ChitchatHandle,
    #[cfg(feature = "bridge")]
    pub(crate) old: Option<chitchat_original::ChitchatHandle>,
}

impl Nodes {
    pub(crate) fn gossip(&self, addr: SocketAddr) {
        #[cfg(feature = "bridge")]
        if let Some(old) = &self.old {
            // It fails only if the old node has ended, which `ended` reports.
            old.gossip(addr).ok();
            return;
        }
        let native = self.native.clone();
        tokio::spawn(async move {
            if let Err(error) = native.contact(addr).await {
                tracing::debug!(%error, "gossip on request failed");
            }
        });
    }

    /// Waits until one of the nodes has ended.
    pub(crate) async fn ended(&self) -> anyhow::Result<()> {
        let native = async {
            self.native.closed().await;
            Ok(self.native.shutdown().await?)
        };
        #[cfg(feature = "bridge")]
        if let Some(old) = &self.old {
            return tokio::select! {
                outcome = native => outcome,
                outcome = old.termination_watcher() => outcome,
            };
        }
        native.await
    }

    /// Stops the nodes. Ignores their errors, which `ended` reports.
    pub(crate) async fn stop(self) {
        #[cfg(feature = "bridge")]
        if let Some(old) = self.old {
            old.shutdown().await.ok();
        }
        self.native.shutdown().await.ok();
    }
}
