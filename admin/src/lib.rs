//! An HTTP API for a [chitchat] node, which you can mount in your application's own HTTP server.
//!
//! ```no_run
//! # async fn example(node: chitchat::ChitchatHandle) -> std::io::Result<()> {
//! let app = axum::Router::new().nest("/cluster", chitchat_admin::router(node.clone()));
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:8080").await?;
//! axum::serve(listener, app).await
//! # }
//! ```
//!
//! With this server running, `curl http://127.0.0.1:8080/cluster/v1/nodes` lists the members of the
//! cluster. See [`api`] for all routes and their JSON formats.

#![cfg_attr(not(test), warn(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod access;
pub mod api;
mod duration;
mod error_response;
mod headers;
mod health;
mod key_store;
mod leases;
#[cfg(test)]
mod openapi;
mod routes;
mod serving;
mod writer;

use std::sync::Arc;

use axum::Router;
use chitchat::ChitchatHandle;

pub use access::Access;
use health::Checkup;
pub use key_store::{KeyStore, KeyWrite};
pub use serving::{serve, serve_on_own_thread};

/// For the agent, which is released together with this crate. Not part of the API.
#[doc(hidden)]
pub mod __internal {
    pub use crate::access::protect;
    pub use crate::api::condition::incomplete_view;
    pub use crate::duration::{format_duration, parse_duration};
    pub use crate::headers::{HELD_FOR, HOLDER, INTENT, Intent, MAX_KEY_LEN, MAX_VALUE_LEN};
    pub use crate::health::files::{FileFault, Files};
    pub use crate::health::lookups::unresolved_seed;
    pub use crate::routes::values::follower::{Follower, Update};

    /// Lets `apply` write configured keys to the node, in place of what clients have stored. Blocks
    /// until the store has tried to remove that.
    pub fn reconfigure<E>(
        admin: &crate::Admin,
        keys: &[&str],
        apply: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let writer = &admin.0.writer;
        let ((), has_removal) = writer.overtake(keys, apply)?;
        if has_removal {
            writer.wait_for_removals();
        }
        Ok(())
    }

    /// Blocks until the store has tried to write all waiting changes, including those of holders.
    pub fn flush(admin: &crate::Admin) {
        admin.0.writer.wait_for_removals();
    }

    /// States why these files cannot be used, or that they can.
    pub fn set_file_fault(admin: &crate::Admin, files: Files, fault: Option<FileFault>) {
        admin.0.set_file_fault(files, fault);
    }
}

/// Read-only routes that show the members, but no keys.
///
/// The router keeps the node running, as every [`ChitchatHandle`] does.
///
/// # Panics
///
/// If called outside a tokio runtime.
pub fn router(node: ChitchatHandle) -> Router {
    router_with(node, Access::default())
}

/// Read-only routes with access control.
///
/// From this call on, it records events for later clients.
///
/// # Panics
///
/// If called outside a tokio runtime.
pub fn router_with(node: ChitchatHandle, access: Access) -> Router {
    Admin::new(node, None).router(access)
}

/// Routes that change something: they set the node's own keys, send broadcasts, make it join and
/// leave, and remove dead nodes from the cluster.
///
/// There is no authentication. Never serve them over TCP. Use a Unix socket, and control access
/// with its permissions. For remote access, use `ssh` or `kubectl exec`. To store keys, or to
/// allow further host names, use [`Admin::control_router`].
///
/// ```no_run
/// # #[cfg(unix)]
/// # async fn example(node: chitchat::ChitchatHandle) -> std::io::Result<()> {
/// use chitchat_admin::{Access, control_router, router_with};
///
/// let app = router_with(node.clone(), Access::full()).merge(control_router(node));
/// let listener = tokio::net::UnixListener::bind("/run/example/admin.sock")?;
/// chitchat_admin::serve(listener, app, std::future::pending()).await;
/// # Ok(())
/// # }
/// ```
pub fn control_router(node: ChitchatHandle) -> Router {
    Admin::new(node, None).control_router(Access::default())
}

/// The routes of one node, which share one verdict on its condition. Use it instead of the
/// functions of this crate if you have a [`KeyStore`], or want that verdict yourself.
///
/// It keeps the node running, as every [`ChitchatHandle`] does.
#[derive(Clone, Debug)]
pub struct Admin(Arc<Checkup>);

impl Admin {
    /// Call it in a tokio runtime, or rejections by peers go unnoticed.
    #[must_use]
    pub fn new(node: ChitchatHandle, store: Option<Arc<dyn KeyStore>>) -> Admin {
        Admin(Arc::new(Checkup::new(node, store)))
    }

    /// How the node is doing now, as a router with this `access` would report it.
    #[must_use]
    pub fn condition(&self, access: &Access) -> api::NodeCondition {
        self.0.condition(access)
    }

    /// See [`router_with`].
    ///
    /// # Panics
    ///
    /// If called outside a tokio runtime.
    pub fn router(&self, access: Access) -> Router {
        routes::read_only(&self.0, access)
    }

    /// See [`control_router`], and its warning. Changes of keys go through the store, if any.
    ///
    /// Of `access`, only the [host names](Access::http_hosts) apply to these routes.
    pub fn control_router(&self, access: Access) -> Router {
        routes::control(&self.0, access)
    }
}
