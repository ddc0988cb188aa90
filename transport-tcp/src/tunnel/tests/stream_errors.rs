//! An error of the application's stream may quote the other end, so it is escaped and truncated.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use chitchat_transport::connections::ConnectError;
use tokio::io::{AsyncRead, ReadBuf, Sink, sink};

use super::*;

fn error_page() -> io::Error {
    io::Error::other(format!("bad\n\x1b[31mgateway{}", "!".repeat(10_000)))
}

#[track_caller]
fn expect_safe_to_log(reason: &str) {
    assert!(reason.starts_with(r"bad\n\u{1b}[31mgateway!"), "{reason:?}");
    assert!(reason.len() < 400, "{reason:?}");
}

struct FailingReader;

impl AsyncRead for FailingReader {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        _: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Poll::Ready(Err(error_page()))
    }
}

async fn unreadable_stream() -> Result<Join<FailingReader, Sink>, TunnelError> {
    Ok(join(FailingReader, sink()))
}

#[tokio::test(start_paused = true)]
async fn a_failed_read_of_a_dialled_stream_is_safe_to_log() {
    let pipes = Pipes::new(1_024);
    let transport = TunnelTransport::new(pipes.identity("a"), |_| unreadable_stream());
    let mut dialler = pipes.open_with("a", transport);

    dialler.greet("b", host(2));
    expect_safe_to_log(&dialler.unreachable_reason().await);
}

#[tokio::test(start_paused = true)]
async fn a_failed_upgrade_or_read_of_an_accepted_stream_is_safe_to_log() {
    let node = Pipes::new(1_024).open("a");
    let hub = node.acceptor.running_hub().unwrap();

    let failed_upgrade = ready(Err::<DuplexStream, _>(error_page().into()));
    for stream in [stream::boxed(failed_upgrade), stream::boxed(unreadable_stream())] {
        let error = protocol::accept(&hub, host(2), stream).await.err();
        let Some(ConnectError::Unreachable(reason)) = error else { panic!("{error:?}") };
        expect_safe_to_log(&reason.to_string());
    }
}
