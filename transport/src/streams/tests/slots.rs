//! Which streams count against which limits.

use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::*;

#[tokio::test(start_paused = true)]
async fn closed_streams_in_a_queue_leave_room_for_other_services() {
    let callee = callee(StreamLimits { per_peer: 3, ..StreamLimits::DEFAULT });
    let _listeners = ["api", "other"].map(|service| callee.listen(service).unwrap());
    let caller = Caller::new("caller", &callee, StreamLimits::DEFAULT);
    for _ in 0..3 {
        drop(caller.connect("peer").await.unwrap());
    }

    sleep(TICK * 2).await;
    caller.streams.connect("peer", Some(listing()), "other").await.unwrap();
}

/// A connection that counts against a quota, as one over TCP does.
struct Counted(DuplexStream, Arc<Quota>);

impl Io for Counted {
    fn quota(&self) -> Option<&Arc<Quota>> {
        Some(&self.1)
    }
}

impl AsyncRead for Counted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for Counted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[tokio::test(start_paused = true)]
async fn the_limit_on_descriptors_applies_only_to_connections_that_take_one() {
    let (caller, callee, _listener) = nodes();
    let descriptors = Quota::new(1, 1);
    let call = async || {
        let (mut ours, theirs) = duplex(100);
        let theirs = Counted(theirs, Arc::clone(&descriptors));
        callee.accept_in_background(Connection::in_process(theirs, "caller".into(), ADDR));
        (Request { boot: 0, service: "api".into() }.ask(&mut ours).await.unwrap(), ours)
    };

    let (first, _open) = call().await;
    assert_matches!(first, Answer::Accepted { .. });
    assert_eq!(call().await.0, Answer::Busy);
    caller.connect("peer").await.unwrap();
}
