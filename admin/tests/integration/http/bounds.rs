//! The bound on the memory that a client can occupy before its request is handled.

use std::future::pending;

use axum::Router;
use axum::routing::get;
use chitchat_admin::serve;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio::sync::mpsc;

use crate::http::door::Door;

#[tokio::test(start_paused = true)]
async fn an_oversized_request_head_is_rejected() {
    let (clients, accepted) = mpsc::channel(1);
    let app = Router::new().route("/", get(|| async { "hello" }));
    tokio::spawn(serve(Door(accepted), app, pending()));

    for (len, expected) in [(32 << 10, "HTTP/1.1 200"), (256 << 10, "HTTP/1.1 431")] {
        let (mut client, server) = duplex(1 << 20);
        let head = format!("GET / HTTP/1.1\r\npadding: {}\r\n\r\n", "x".repeat(len));
        client.write_all(head.as_bytes()).await.expect("the buffer has room");
        clients.send(server).await.expect("the server listens");

        let mut status = [0; 12];
        client.read_exact(&mut status).await.expect("a response");
        assert_eq!(String::from_utf8_lossy(&status), expected);
    }
}
