//! Keeps the node informed of its host's addresses and routes.

use std::sync::Arc;

use chitchat_protocol::HostAddr;
use tokio::time::sleep;

use crate::shared::Shared;
use crate::system::host::routes::{HostRoutes, REFRESH_INTERVAL};

/// Returns a task that keeps the node informed of its host's addresses, until the node stops.
///
/// The first update happens before this function returns, and so before the node's first message.
pub(super) fn follow(shared: Arc<Shared>) -> impl Future<Output = ()> {
    let routes = Arc::new(HostRoutes::default());
    // Specific listen addresses leave nothing to choose.
    let has_wildcard = shared.local_addrs.iter().any(|addr| addr.ip().is_unspecified());
    let addrs = if has_wildcard {
        routes.refresh()
    } else {
        shared.local_addrs.iter().map(|addr| HostAddr::new(addr.ip(), false)).collect()
    };

    if let Ok(mut core) = shared.core() {
        if has_wildcard {
            core.node.set_routes(routes.clone());
        }
        core.node.set_host_addrs(&addrs);
    }

    async move {
        if !has_wildcard {
            return;
        }
        loop {
            sleep(REFRESH_INTERVAL).await;
            let addrs = routes.refresh();
            let Ok(mut core) = shared.core() else { return };
            core.node.set_host_addrs(&addrs);
        }
    }
}
