//! The server of all subjects. The first byte of a stream selects what it does.

use std::pin::pin;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::subjects::Stream;

/// Replies with one byte.
pub(super) const PING: u8 = 0;
/// Sends bytes until the caller goes away.
pub(super) const BULK: u8 = 1;
/// Answers calls over HTTP/2.
pub(super) const HTTP: u8 = 2;
/// Answers a single call, without any framing.
pub(super) const CALL: u8 = 3;

const REQUEST_LEN: usize = 100;
static ZEROS: [u8; 128 << 10] = [0; _];

/// Creates a request for a reply of this length.
pub(super) fn request(reply_len: usize) -> Bytes {
    format!("{reply_len:0REQUEST_LEN$}").into()
}

fn reply(request: &[u8]) -> anyhow::Result<Bytes> {
    Ok(Bytes::from_static(&ZEROS[..str::from_utf8(request)?.parse()?]))
}

/// Serves a stream in the background. Errors are expected, because callers stop in mid-transfer.
pub(crate) fn serve(stream: impl Stream) {
    tokio::spawn(answer(Box::new(stream)));
}

async fn answer(mut stream: Box<dyn Stream>) -> anyhow::Result<()> {
    match stream.read_u8().await? {
        PING => stream.write_u8(PING).await?,
        BULK => return send_until_end(stream).await,
        HTTP => {
            let builder = http2::Builder::new(TokioExecutor::new());
            return Ok(builder.serve_connection(TokioIo::new(stream), service_fn(on_call)).await?);
        }
        _ => {
            let mut request = [0; REQUEST_LEN];
            stream.read_exact(&mut request).await?;
            stream.write_all(&reply(&request)?).await?;
        }
    }
    Ok(stream.shutdown().await?)
}

/// Watches for the caller's end, so that the transfer cannot disturb the next measurement.
async fn send_until_end(stream: Box<dyn Stream>) -> anyhow::Result<()> {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let mut end = pin!(reader.read_u8());
    loop {
        tokio::select! {
            biased;
            _ = &mut end => return Ok(()),
            written = writer.write_all(&ZEROS) => written?,
        }
    }
}

async fn on_call(request: Request<Incoming>) -> anyhow::Result<Response<Full<Bytes>>> {
    let request = request.into_body().collect().await?.to_bytes();
    Ok(Response::new(Full::new(reply(&request)?)))
}
