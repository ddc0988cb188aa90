//! The loads, and how they are timed.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use cpu_time::ProcessTime;
use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::server::{self, BULK, CALL, HTTP, PING};
use super::subjects::{Calls, Stream, Subject};

/// Lets the packets of one measurement drain, and keeps handshakes below any limit on their rate.
const PAUSE: Duration = Duration::from_millis(50);
/// A load has hung if it receives nothing for this long.
const STALL: Duration = Duration::from_secs(30);
const READ_LEN: usize = 128 << 10;

pub(super) const CASES: [(&str, Case); 6] = [
    ("opening", Case::Opening),
    ("100 bytes, 1 caller", Case::Calls { len: 100, callers: 1 }),
    ("100 bytes, 64 callers", Case::Calls { len: 100, callers: 64 }),
    ("100 KB, 1 caller", Case::Calls { len: 100_000, callers: 1 }),
    ("100 KB, 64 callers", Case::Calls { len: 100_000, callers: 64 }),
    ("bulk, per MB", Case::Bulk),
];

#[derive(Clone, Copy)]
pub(super) enum Case {
    /// From nothing to the first byte of a reply.
    Opening,
    /// Each caller sends a short request, reads a reply of `len` bytes, and repeats.
    Calls { len: usize, callers: usize },
    /// One endless reply.
    Bulk,
}

#[derive(Clone, Copy)]
pub(super) struct Timing {
    warm_up: Duration,
    length: Duration,
}

impl Timing {
    pub(super) const fn ms(warm_up: u64, length: u64) -> Timing {
        Timing { warm_up: Duration::from_millis(warm_up), length: Duration::from_millis(length) }
    }

    pub(super) fn scaled(self, scale: f64) -> Timing {
        Timing { warm_up: self.warm_up.mul_f64(scale), length: self.length.mul_f64(scale) }
    }
}

/// The milliseconds that one opening, call or megabyte takes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Cost {
    pub(super) time: f64,
    /// Of both ends together.
    pub(super) cpu: f64,
}

impl Case {
    pub(super) fn applies_to(self, subject: &Subject) -> bool {
        subject.calls == Calls::OverHttp2 || matches!(self, Case::Calls { .. })
    }

    pub(super) async fn measure(self, subject: &Subject, timing: Timing) -> anyhow::Result<Cost> {
        sleep(PAUSE).await;
        let received = Arc::new(Received::default());
        let mut load = JoinSet::new();

        let unit = match self {
            Case::Opening => return tokio::spawn(time_openings(subject.clone(), timing)).await?,
            Case::Calls { len, callers } if subject.calls == Calls::StreamPerCall => {
                for _ in 0..callers {
                    load.spawn(call_on_new_streams(subject.clone(), len, received.clone()));
                }
                len
            }
            Case::Calls { len, callers } => {
                let stream = TokioIo::new(request(subject, &[HTTP]).await?);
                let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
                tokio::spawn(connection);
                for _ in 0..callers {
                    load.spawn(call_over_http(sender.clone(), len, received.clone()));
                }
                len
            }
            Case::Bulk => {
                let (stream, received) = (request(subject, &[BULK]).await?, received.clone());
                load.spawn(async move { received.read(stream, &mut vec![0; READ_LEN]).await });
                1_000_000
            }
        };

        let loops = load.len() as f64;
        tokio::select! {
            cost = received.cost_of(unit, timing) => cost.map(|it| Cost { time: it.time * loops, ..it }),
            Some(ended) = load.join_next() => ended?.and(Err(anyhow::anyhow!("the reply has ended"))),
        }
    }
}

/// Counts the bytes of replies. Under loss, 64 large calls take longer than a measurement.
#[derive(Default)]
struct Received {
    bytes: AtomicUsize,
    arrival: Notify,
}

impl Received {
    fn add(&self, len: usize) {
        self.bytes.fetch_add(len, Ordering::Relaxed);
        self.arrival.notify_waiters();
    }

    async fn read(&self, mut stream: Box<dyn Stream>, buffer: &mut [u8]) -> anyhow::Result<()> {
        loop {
            match stream.read(buffer).await? {
                0 => return Ok(()),
                len => self.add(len),
            }
        }
    }

    /// Measures from one arrival to another, so that no part of a round trip is counted.
    async fn cost_of(&self, bytes: usize, timing: Timing) -> anyhow::Result<Cost> {
        let count_after = async |pause| {
            sleep(pause).await;
            timeout(STALL, self.arrival.notified()).await.context("nothing arrives")?;
            anyhow::Ok(self.bytes.load(Ordering::Relaxed))
        };

        let before = count_after(timing.warm_up).await?;
        let (begun, cpu) = (Instant::now(), ProcessTime::now());
        let units = (count_after(timing.length).await? - before) as f64 / bytes as f64;
        Ok(Cost { time: millis(begun.elapsed()) / units, cpu: millis(cpu.elapsed()) / units })
    }
}

async fn request(subject: &Subject, bytes: &[u8]) -> anyhow::Result<Box<dyn Stream>> {
    let mut stream = subject.open().await?;
    stream.write_all(bytes).await?;
    stream.flush().await?;
    Ok(stream)
}

/// The time is the median. The CPU time is the mean, and includes closing.
async fn time_openings(subject: Subject, timing: Timing) -> anyhow::Result<Cost> {
    let (end, cpu) = (Instant::now() + timing.warm_up + timing.length, ProcessTime::now());
    let mut times = Vec::new();
    while times.is_empty() || Instant::now() < end {
        let begun = Instant::now();
        let mut stream = request(&subject, &[PING]).await?;
        timeout(STALL, stream.read_u8()).await??;
        times.push(begun.elapsed());

        drop(stream);
        sleep(PAUSE).await;
    }

    times.sort();
    let cpu = millis(cpu.elapsed()) / times.len() as f64;
    Ok(Cost { time: millis(times[times.len() / 2]), cpu })
}

async fn call_over_http(
    mut sender: SendRequest<Full<Bytes>>,
    len: usize,
    received: Arc<Received>,
) -> anyhow::Result<()> {
    let body = Full::new(server::request(len));
    loop {
        let request = Request::post("http://server/").body(body.clone())?;
        let mut reply = sender.send_request(request).await?.into_body();
        while let Some(frame) = reply.frame().await {
            received.add(frame?.data_ref().map_or(0, Bytes::len));
        }
    }
}

async fn call_on_new_streams(
    subject: Subject,
    len: usize,
    received: Arc<Received>,
) -> anyhow::Result<()> {
    let bytes = [&[CALL][..], &server::request(len)].concat();
    let mut buffer = vec![0; READ_LEN];
    loop {
        let mut stream = request(&subject, &bytes).await?;
        stream.shutdown().await?;
        received.read(stream, &mut buffer).await?;
    }
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
