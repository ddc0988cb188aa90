//! The checks that a running agent does for `chitchat doctor`. Only the agent knows its flags and
//! variables, and which files and names it can reach.

use std::path::PathBuf;

use axum::routing::get;
use axum::{Json, Router};
use chitchat::__internal::lookup_troubles;
use chitchat::ChitchatHandle;

use super::{Findings, examine_configuration, fallback, files};
use crate::config::{Config, Flags};

pub(super) const PATH: &str = "/v1/doctor";

/// Routes for the agent's socket. They check the TCP fallback, and the configuration that a reload
/// would read.
pub(crate) fn router(node: ChitchatHandle, file: Option<PathBuf>, flags: Flags) -> Router {
    let prober = node.clone();
    let probe = async move || Json(fallback::probe(&prober).await.0);
    let examine = async move || {
        let cluster_id = node.snapshot().cluster_id().to_owned();
        let node_id = node.id().node_id;
        let load = move || Config::load(file.as_deref(), &flags);
        let mut findings = Findings::default();
        if let Some(loaded) = files::read("configuration", load, &mut findings).await {
            let running = Some((&*cluster_id, &*node_id));
            examine_configuration(&loaded, running, &lookup_troubles(&node), &mut findings).await;
        }
        Json(findings.0)
    };
    Router::new().route(PATH, get(examine)).route(fallback::PATH, get(probe))
}
