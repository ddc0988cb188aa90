//! The loads, and how they are timed.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use cpu_time::ProcessTime;
use hyper::client::conn::http2::{self, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::meter::{CHUNK_LEN, Cost, Meter, STALL, Timing, millis};
use super::server::{BULK, Call, HTTP, MAX_LEN, PING};
use super::subjects::{API, Calls, Stream, Subject};

/// Lets the packets of one measurement drain, and keeps handshakes below any limit on their rate.
const PAUSE: Duration = Duration::from_millis(50);

pub(super) const CASES: [(&str, Case); 8] = [
    ("opening", Case::Opening),
    ("100 bytes, 1 caller", Case::Calls { call: Call::Download(100), callers: 1 }),
    ("100 bytes, 64 callers", Case::Calls { call: Call::Download(100), callers: 64 }),
    ("100 KB, 1 caller", Case::Calls { call: Call::Download(100_000), callers: 1 }),
    ("100 KB, 64 callers", Case::Calls { call: Call::Download(100_000), callers: 64 }),
    ("16 MB response", Case::Calls { call: Call::Download(MAX_LEN), callers: 1 }),
    ("16 MB upload", Case::Calls { call: Call::Upload(MAX_LEN), callers: 1 }),
    ("bulk, per MB", Case::Bulk),
];

#[derive(Clone, Copy)]
pub(super) enum Case {
    /// From nothing to the first byte of a reply.
    Opening,
    /// Each caller makes this call, reads the whole reply, and repeats.
    Calls { call: Call, callers: usize },
    /// One endless reply.
    Bulk,
}

impl Case {
    pub(super) fn applies_to(self, subject: &Subject) -> bool {
        !matches!(subject.calls, Calls::StreamPerCall) || matches!(self, Case::Calls { .. })
    }

    pub(super) async fn measure(self, subject: &Subject, timing: Timing) -> anyhow::Result<Cost> {
        sleep(PAUSE).await;
        let replies = Arc::new(Meter::default());
        let mut load = JoinSet::new();

        let (meter, unit) = match self {
            Case::Opening => return tokio::spawn(time_openings(subject.clone(), timing)).await?,
            Case::Calls { call, callers } => {
                let client = HttpClient::of(subject).await?;
                for _ in 0..callers {
                    let replies = replies.clone();
                    match client.clone() {
                        Some(client) => load.spawn(call_over_http(client, call, replies)),
                        None => load.spawn(call_on_new_streams(subject.clone(), call, replies)),
                    };
                }
                match call {
                    Call::Download(len) => (&replies, len),
                    Call::Upload(len) => (&subject.uploads, len),
                }
            }
            Case::Bulk => {
                let (stream, meter) = (request(subject, &[BULK]).await?, replies.clone());
                load.spawn(async move { Ok(meter.read(stream, &mut vec![0; CHUNK_LEN]).await?) });
                (&replies, 1_000_000)
            }
        };

        let loops = load.len() as f64;
        tokio::select! {
            cost = meter.cost_of(unit, timing) => cost.map(|it| Cost { time: it.time * loops, ..it }),
            Some(ended) = load.join_next() => ended?.and(Err(anyhow::anyhow!("the reply has ended"))),
        }
    }
}

/// Clones share one connection.
#[derive(Clone)]
enum HttpClient {
    Ours(chitchat::http::Client),
    Hyper(SendRequest<Body>),
}

impl HttpClient {
    /// Returns a new client, unless the subject makes its calls without HTTP.
    async fn of(subject: &Subject) -> anyhow::Result<Option<HttpClient>> {
        Ok(match &subject.calls {
            Calls::ByNode(node) => Some(HttpClient::Ours(node.http_client(API))),
            Calls::OverHttp2 => {
                let stream = TokioIo::new(request(subject, &[HTTP]).await?);
                let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
                tokio::spawn(connection);
                Some(HttpClient::Hyper(sender))
            }
            Calls::StreamPerCall => None,
        })
    }

    async fn send(&mut self, request: Request<Body>) -> anyhow::Result<Response<Body>> {
        Ok(match self {
            HttpClient::Ours(client) => client.request(request).await?,
            HttpClient::Hyper(sender) => sender.send_request(request).await?.map(Body::new),
        })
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
    mut client: HttpClient,
    call: Call,
    replies: Arc<Meter>,
) -> anyhow::Result<()> {
    let (uri, body) = (chitchat::http::uri("server", call.path())?, call.body());
    loop {
        let response = client.send(Request::post(uri.clone()).body(body.clone().into())?).await?;
        anyhow::ensure!(response.status().is_success(), "status {}", response.status());
        replies.read_body(response.into_body()).await?;
    }
}

async fn call_on_new_streams(
    subject: Subject,
    call: Call,
    replies: Arc<Meter>,
) -> anyhow::Result<()> {
    let bytes = [&[call.first_byte()][..], &call.body()].concat();
    let mut buffer = vec![0; CHUNK_LEN];
    loop {
        let mut stream = request(&subject, &bytes).await?;
        stream.shutdown().await?;
        replies.read(stream, &mut buffer).await?;
    }
}
