//! How the page is served. Its behaviour is tested in a browser.

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use chitchat_admin::router;
use tower::ServiceExt;

use crate::http::common::cluster;

#[tokio::test(start_paused = true)]
async fn the_page_may_run_its_own_script_and_load_nothing_from_elsewhere() {
    let [a, _b] = cluster().await;
    let app = Router::new().nest("/cluster", router(a.clone())).merge(router(a));
    let mut nonces = Vec::new();
    for path in ["/", "/cluster"] {
        let request = Request::get(path).body(Body::empty()).expect("a request");
        let response = app.clone().oneshot(request).await.expect("an answer");
        assert!(response.status().is_success(), "{path}: {}", response.status());
        let policy = response.headers()["content-security-policy"].to_str().expect("text");
        let nonce = policy.split("'nonce-").nth(1).and_then(|it| it.split('\'').next());
        let nonce = nonce.expect("a nonce").to_owned();
        let expected = [
            "default-src 'none'",
            &format!("script-src 'nonce-{nonce}'"),
            &format!("style-src 'nonce-{nonce}'"),
            "connect-src 'self'",
            "img-src data:",
            "base-uri 'none'",
            "form-action 'none'",
            "frame-ancestors 'self'",
            "require-trusted-types-for 'script'",
        ];
        assert_eq!(policy, expected.join("; "));

        let body = to_bytes(response.into_body(), usize::MAX).await.expect("a body");
        let page = String::from_utf8(body.into()).expect("text");
        assert_eq!(page.matches(&format!("nonce=\"{nonce}\"")).count(), 2, "{path}");
        for outside in ["http://", "https://", "src=", "@import", "url("] {
            let found = page.matches(outside).count();
            // The name of an XML namespace, not an address.
            let allowed = page.matches("http://www.w3.org/2000/svg").count();
            assert!(found <= if outside == "http://" { allowed } else { 0 }, "{outside}");
        }
        nonces.push(nonce);
    }
    nonces.dedup();
    assert_eq!(nonces.len(), 2, "a nonce is used once");
}
