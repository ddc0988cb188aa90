//! Counts the bytes that a load transfers, and derives its cost from their rate.
//!
//! Counting finished calls would not do, because under loss a large one outlasts a measurement.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use axum::body::Body;
use bytes::Bytes;
use cpu_time::ProcessTime;
use http_body_util::BodyExt as _;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

/// A load has hung if it receives nothing for this long.
pub(super) const STALL: Duration = Duration::from_secs(30);
/// The size of each read and write of a large transfer.
pub(super) const CHUNK_LEN: usize = 128 << 10;

#[derive(Clone, Copy)]
pub(super) struct Timing {
    pub(super) warm_up: Duration,
    pub(super) length: Duration,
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

#[derive(Default)]
pub(super) struct Meter {
    bytes: AtomicUsize,
    arrival: Notify,
}

impl Meter {
    fn add(&self, len: usize) {
        self.bytes.fetch_add(len, Ordering::Relaxed);
        self.arrival.notify_waiters();
    }

    pub(super) async fn read(
        &self,
        mut stream: impl AsyncRead + Unpin,
        buffer: &mut [u8],
    ) -> io::Result<()> {
        loop {
            match stream.read(buffer).await? {
                0 => return Ok(()),
                len => self.add(len),
            }
        }
    }

    pub(super) async fn read_body(&self, mut body: Body) -> Result<(), axum::Error> {
        while let Some(frame) = body.frame().await {
            self.add(frame?.data_ref().map_or(0, Bytes::len));
        }
        Ok(())
    }

    /// Measures from one arrival to another, so that no part of a round trip is counted.
    pub(super) async fn cost_of(&self, bytes: usize, timing: Timing) -> anyhow::Result<Cost> {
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

pub(super) fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
