//! Serves the files in `page/`, which are part of the program.

use axum::Router;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::routing::{MethodRouter, get};

/// The browser loads nothing from elsewhere, and rejects text where HTML would be parsed.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'";

pub(super) fn router() -> Router {
    let script = |content| file("text/javascript; charset=utf-8", content);
    Router::new()
        .route("/", file("text/html; charset=utf-8", include_str!("page/index.html")))
        .route("/demo/style.css", file("text/css; charset=utf-8", include_str!("page/style.css")))
        .route("/demo/cards.js", script(include_str!("page/cards.js")))
        .route("/demo/dom.js", script(include_str!("page/dom.js")))
        .route("/demo/graph.js", script(include_str!("page/graph.js")))
        .route("/demo/main.js", script(include_str!("page/main.js")))
        .route("/demo/overview.js", script(include_str!("page/overview.js")))
        .route("/demo/words.js", script(include_str!("page/words.js")))
}

fn file(content_type: &'static str, content: &'static str) -> MethodRouter {
    let headers = [
        (CONTENT_TYPE, content_type),
        (CONTENT_SECURITY_POLICY, POLICY),
        (CACHE_CONTROL, "no-store"),
        (REFERRER_POLICY, "no-referrer"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    get((headers, content))
}
