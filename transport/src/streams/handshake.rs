//! The request and the answer that begin a stream (docs/internals/wire-format.md, "Streams").

use std::io::{self, ErrorKind};
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::error::StreamError;

const ACCEPTED: u8 = 0;
const NO_SUCH_SERVICE: u8 = 1;
const BUSY: u8 = 2;

/// Checks that the name of a service fits into a request.
pub(super) fn check_service(service: &str) -> Result<(), StreamError> {
    match u8::try_from(service.len()) {
        Ok(1..) => Ok(()),
        _ => Err(StreamError::InvalidService { len: service.len() }),
    }
}

fn malformed(problem: &'static str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, problem)
}

async fn send(io: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    io.write_all(bytes).await?;
    io.flush().await
}

/// What the caller sends first.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "it is the wire format")]
pub struct Request {
    /// The caller's boot.
    pub boot: u64,
    /// The name of the service, with 1 to 255 bytes.
    pub service: Arc<str>,
}

impl Request {
    /// Reads a request, and no byte beyond it.
    pub async fn read(io: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let boot = io.read_u64().await?;
        let mut name = vec![0; usize::from(io.read_u8().await?)];
        io.read_exact(&mut name).await?;

        match str::from_utf8(&name) {
            Ok("") | Err(_) => Err(malformed("an invalid name of a service")),
            Ok(service) => Ok(Self { boot, service: service.into() }),
        }
    }

    /// Writes and flushes the request.
    pub async fn write(&self, io: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let len = u8::try_from(self.service.len()).map_err(|_| ErrorKind::InvalidInput)?;
        send(io, &[&self.boot.to_be_bytes()[..], &[len], self.service.as_bytes()].concat()).await
    }

    /// Sends the request, and waits for the answer.
    pub(super) async fn ask(
        &self,
        io: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> io::Result<Answer> {
        // A peer that rejects this node may have closed already, but its reason can still be read.
        let _ = self.write(io).await;
        Answer::read(io).await
    }
}

/// What the callee sends first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "it is the wire format")]
pub enum Answer {
    /// The stream is open.
    Accepted {
        /// The callee's boot.
        boot: u64,
    },
    /// The service has no listener.
    NoSuchService,
    /// A limit is reached.
    Busy,
}

impl Answer {
    /// Reads an answer, and no byte beyond it.
    pub async fn read(io: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        match io.read_u8().await? {
            ACCEPTED => Ok(Self::Accepted { boot: io.read_u64().await? }),
            NO_SUCH_SERVICE => Ok(Self::NoSuchService),
            BUSY => Ok(Self::Busy),
            _ => Err(malformed("an unknown answer")),
        }
    }

    /// Writes and flushes the answer.
    pub async fn write(self, io: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        match self {
            Self::Accepted { boot } => {
                send(io, &[&[ACCEPTED], &boot.to_be_bytes()[..]].concat()).await
            }
            Self::NoSuchService => send(io, &[NO_SUCH_SERVICE]).await,
            Self::Busy => send(io, &[BUSY]).await,
        }
    }
}
