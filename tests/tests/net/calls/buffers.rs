//! Streams over QUIC whose reader or writer is much slower than the other.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chitchat_conditions::LinkProfile;
use chitchat_test_support::figure::expect_figure;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

use super::harness::{Simulated, link, open, slow_link};

const MS: Duration = Duration::from_millis(1);

/// What a reader does while small messages keep arriving.
#[derive(Clone, Copy, Debug)]
enum Reader {
    /// It has given up on a read, so quinn wakes a task that is no longer interested.
    Paused,
    /// It reads a few bytes for each message, and so never waits for more.
    Slow,
}

/// quinn cannot merge small packets that lie between larger ones, and allows 1,024 such chunks.
#[tokio::test(start_paused = true)]
async fn a_reader_that_falls_behind_by_thousands_of_packets_keeps_its_stream() {
    for kind in [Reader::Paused, Reader::Slow] {
        let Simulated { network: _network, alice, bob, .. } = Simulated::new(link(), 0).await;
        let (mut writer, mut reader) = open(&bob, &alice).await;
        timeout(MS, reader.read_u8()).await.unwrap_err();

        let (mut sent, mut received) = (Vec::new(), Vec::new());
        for index in 0..2_600_u32 {
            let message = vec![index as u8; if index % 3 == 0 { 500 } else { 20 }];
            writer.write_all(&message).await.unwrap();
            sent.extend(message);

            sleep(MS).await;
            if matches!(kind, Reader::Slow) {
                received.push(reader.read_u8().await.unwrap());
            }
        }

        let (ended, read) = tokio::join!(writer.shutdown(), reader.read_to_end(&mut received));
        assert!(ended.is_ok() && read.is_ok(), "{kind:?}: {ended:?}, {read:?}");
        assert!(received == sent, "{kind:?}: other bytes have arrived");
    }
}

#[tokio::test(start_paused = true)]
async fn a_writer_that_never_blocks_lets_other_tasks_run() {
    let Simulated { network: _network, alice, bob, .. } = Simulated::new(link(), 0).await;
    let (mut writer, _reader) = open(&bob, &alice).await;

    let has_run = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_run);
    tokio::spawn(async move { flag.store(true, Ordering::Relaxed) });
    for _ in 0..1_000 {
        writer.write_u8(1).await.unwrap();
    }

    assert!(has_run.load(Ordering::Relaxed));
}

/// Otherwise, a small HTTP/2 response would wait behind all of those bytes.
#[tokio::test(start_paused = true)]
async fn a_writer_gets_only_a_little_ahead_of_a_slow_link() {
    let Simulated { network: _network, alice, bob, .. } = Simulated::new(slow_link(), 0).await;
    let (mut writer, _reader) = open(&bob, &alice).await;

    let (begun, mut written) = (Instant::now(), 0);
    while begun.elapsed() < MS * 500 {
        written += writer.write(&[0; 10_000]).await.unwrap();
    }

    assert!(written < 250_000, "{written} bytes");
}

/// A lost packet keeps all later bytes in the send window, until it has been repeated.
#[tokio::test(start_paused = true)]
async fn a_writer_fills_a_link_that_loses_packets() {
    const LEN: usize = 4_000_000;
    let link = LinkProfile { rate: Some(100_000_000), delay: MS * 5, loss: 0.01, ..link() };
    let Simulated { network: _network, alice, bob, .. } = Simulated::new(link, 0).await;
    let (mut writer, mut reader) = open(&bob, &alice).await;
    tokio::spawn(async move { writer.write_all(&vec![0; 2 * LEN]).await });

    let mut buffer = vec![0; LEN];
    reader.read_exact(&mut buffer).await.unwrap();
    let begun = Instant::now();
    reader.read_exact(&mut buffer).await.unwrap();

    let share = link.transmission(LEN).div_duration_f64(begun.elapsed());
    expect_figure(share > 0.87, format_args!("{share:.2} of the link's rate"));
}
