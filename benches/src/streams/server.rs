//! The server of all subjects. The first byte of a stream selects what it does.

use std::pin::pin;
use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use bytes::Bytes;
use hyper::StatusCode;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::meter::{CHUNK_LEN, Meter};
use super::subjects::Stream;

/// Replies with one byte.
pub(super) const PING: u8 = 0;
/// Sends bytes until the caller goes away.
pub(super) const BULK: u8 = 1;
/// Answers calls over HTTP/2.
pub(super) const HTTP: u8 = 2;
/// These answer a single call, without any framing.
const DOWNLOAD: u8 = 3;
const UPLOAD: u8 = 4;

const DOWNLOAD_PATH: &str = "/download";
const UPLOAD_PATH: &str = "/upload";

const REQUEST_LEN: usize = 100;
/// The largest request or reply.
pub(super) const MAX_LEN: usize = 16_000_000;
static ZEROS: LazyLock<Bytes> = LazyLock::new(|| vec![0; MAX_LEN].into());

#[derive(Clone, Copy)]
pub(super) enum Call {
    /// A small request for a reply of this length.
    Download(usize),
    /// A request of this length, with an empty reply.
    Upload(usize),
}

impl Call {
    pub(super) fn body(self) -> Bytes {
        match self {
            Call::Download(len) => format!("{len:0REQUEST_LEN$}").into(),
            Call::Upload(len) => ZEROS.slice(..len),
        }
    }

    pub(super) fn path(self) -> &'static str {
        match self {
            Call::Download(_) => DOWNLOAD_PATH,
            Call::Upload(_) => UPLOAD_PATH,
        }
    }

    pub(super) fn first_byte(self) -> u8 {
        match self {
            Call::Download(_) => DOWNLOAD,
            Call::Upload(_) => UPLOAD,
        }
    }
}

/// Each subject has its own, so that the rest of one's upload is not counted for the next.
#[derive(Clone, Default)]
pub(crate) struct Server {
    pub(super) uploads: Arc<Meter>,
}

impl Server {
    pub(super) fn router(&self) -> Router {
        Router::new()
            .route(DOWNLOAD_PATH, post(on_download))
            .route(UPLOAD_PATH, post(on_upload))
            .with_state(self.uploads.clone())
    }

    /// Serves a stream in the background. Errors are expected, because callers stop in mid-transfer.
    pub(crate) fn serve(&self, stream: impl Stream) {
        tokio::spawn(self.clone().answer(Box::new(stream)));
    }

    async fn answer(self, mut stream: Box<dyn Stream>) -> anyhow::Result<()> {
        match stream.read_u8().await? {
            PING => stream.write_u8(PING).await?,
            BULK => return send_until_end(stream).await,
            HTTP => {
                let builder = http2::Builder::new(TokioExecutor::new());
                let service = TowerToHyperService::new(self.router());
                return Ok(builder.serve_connection(TokioIo::new(stream), service).await?);
            }
            UPLOAD => self.uploads.read(&mut stream, &mut vec![0; CHUNK_LEN]).await?,
            _ => {
                let mut request = [0; REQUEST_LEN];
                stream.read_exact(&mut request).await?;
                stream.write_all(&reply(&request)?).await?;
            }
        }
        Ok(stream.shutdown().await?)
    }
}

fn reply(request: &[u8]) -> anyhow::Result<Bytes> {
    Ok(ZEROS.slice(..str::from_utf8(request)?.parse::<usize>()?))
}

/// Watches for the caller's end, so that the transfer cannot disturb the next measurement.
async fn send_until_end(stream: Box<dyn Stream>) -> anyhow::Result<()> {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let mut end = pin!(reader.read_u8());
    loop {
        tokio::select! {
            biased;
            _ = &mut end => return Ok(()),
            written = writer.write_all(&ZEROS[..CHUNK_LEN]) => written?,
        }
    }
}

async fn on_download(request: Bytes) -> Result<Bytes, StatusCode> {
    reply(&request).or(Err(StatusCode::BAD_REQUEST))
}

async fn on_upload(State(uploads): State<Arc<Meter>>, body: Body) -> Result<(), StatusCode> {
    uploads.read_body(body).await.or(Err(StatusCode::BAD_REQUEST))
}
