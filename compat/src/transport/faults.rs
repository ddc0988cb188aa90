//! Loss and delay on any transport, for tests.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use chitchat::bytes::Bytes;
use chitchat::protocol::Notary;
use chitchat::transport::{
    self as native, Destination, OpenError, OpenOptions, SendError, TransportSender, TransportStats,
};
use futures_core::future::BoxFuture;
use rand::distr::Distribution;
use tokio::time::{Instant, timeout_at};

use super::{Nodes, Plan, RecvOutcome, SendOutcome, Socket, Transport};
use crate::{ChitchatEnvelope, Serializable};

/// Called for each message. Returns its delay, or `None` to drop it.
pub(super) type Fault = Arc<dyn Fn() -> Option<Duration> + Send + Sync>;

/// Adds loss or delay to a transport, for tests. On a bridge, this affects only the new cluster.
pub trait TransportExt {
    /// Drops each message with this probability.
    ///
    /// # Panics
    ///
    /// If it is not between 0 and 1.
    fn drop_message(self, drop_probability: f64) -> Box<dyn Transport>;

    /// Delays each message by a number of seconds from this distribution.
    fn delay<D>(self, delay_secs: D) -> Box<dyn Transport>
    where
        D: Distribution<f32> + Clone + Send + Sync + 'static;
}

impl<T: Transport> TransportExt for T {
    fn drop_message(self, drop_probability: f64) -> Box<dyn Transport> {
        assert!((0.0..=1.0).contains(&drop_probability), "a probability is between 0 and 1");
        let fault = move || (!rand::random_bool(drop_probability)).then_some(Duration::ZERO);
        Box::new(WithFault(self, Arc::new(fault)))
    }

    fn delay<D>(self, delay_secs: D) -> Box<dyn Transport>
    where
        D: Distribution<f32> + Clone + Send + Sync + 'static,
    {
        let fault = move || {
            let seconds = delay_secs.sample(&mut rand::rng());
            Duration::try_from_secs_f32(seconds.max(0.0)).ok()
        };
        Box::new(WithFault(self, Arc::new(fault)))
    }
}

struct WithFault<T>(T, Fault);

#[async_trait]
impl<T: Transport> Transport for WithFault<T> {
    async fn open(&self, listen_addr: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let inner = self.0.open(listen_addr).await?;
        let fault = Arc::clone(&self.1);
        Ok(Box::new(FaultySocket { inner, fault, delayed: VecDeque::new() }))
    }

    fn start(&self, mut plan: Plan) -> BoxFuture<'_, anyhow::Result<Nodes>> {
        plan.faults.push(Arc::clone(&self.1));
        self.0.start(plan)
    }
}

/// A socket with a fault. It sends delayed messages while it waits in `recv`.
struct FaultySocket {
    inner: Box<dyn Socket>,
    fault: Fault,
    /// In the order in which they are due.
    delayed: VecDeque<(Instant, SocketAddr, ChitchatEnvelope)>,
}

#[async_trait]
impl Socket for FaultySocket {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        self.inner.local_addr()
    }

    async fn send(
        &mut self,
        to: SocketAddr,
        envelope: ChitchatEnvelope,
    ) -> anyhow::Result<SendOutcome> {
        let num_bytes_sent = envelope.serialized_len();
        let delay = (self.fault)();
        if delay == Some(Duration::ZERO) {
            return self.inner.send(to, envelope).await;
        }

        if let Some(due) = delay.and_then(|delay| Instant::now().checked_add(delay)) {
            let index = self.delayed.partition_point(|(other_due, ..)| *other_due <= due);
            self.delayed.insert(index, (due, to, envelope));
        }
        Ok(SendOutcome { num_bytes_sent })
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        while let Some((due, to, envelope)) = self.delayed.front().cloned() {
            if let Ok(received) = timeout_at(due, self.inner.recv()).await {
                return received;
            }
            // `send` has already returned `Ok` for this message, so an error counts as loss.
            self.inner.send(to, envelope).await.ok();
            self.delayed.pop_front();
        }
        self.inner.recv().await
    }
}

/// A native transport with faults, or its sender.
pub(super) struct Faulty<T> {
    pub(super) inner: T,
    pub(super) faults: Vec<Fault>,
}

impl<T: native::Transport> native::Transport for Faulty<T> {
    type Sender = Faulty<Arc<T::Sender>>;
    type Receiver = T::Receiver;

    async fn open(self, options: OpenOptions) -> Result<(Self::Sender, T::Receiver), OpenError> {
        let (sender, receiver) = self.inner.open(options).await?;
        Ok((Faulty { inner: Arc::new(sender), faults: self.faults }, receiver))
    }
}

impl<S: TransportSender> TransportSender for Faulty<Arc<S>> {
    fn send(&self, to: &Destination, message: Bytes) -> Result<(), SendError> {
        match self.faults.iter().map(|fault| fault()).sum::<Option<Duration>>() {
            None => {}
            Some(Duration::ZERO) => self.inner.send(to, message)?,
            Some(delay) => {
                let sender = Arc::downgrade(&self.inner);
                let to = to.clone();
                tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    sender.upgrade().map(|sender| sender.send(&to, message))
                });
            }
        }
        Ok(())
    }

    fn preferred_message_len(&self) -> usize {
        self.inner.preferred_message_len()
    }

    fn max_message_len(&self) -> usize {
        self.inner.max_message_len()
    }

    fn peer_capacity(&self) -> Option<usize> {
        self.inner.peer_capacity()
    }

    fn max_connections(&self) -> Option<usize> {
        self.inner.max_connections()
    }

    fn local_addrs(&self) -> Vec<SocketAddr> {
        self.inner.local_addrs()
    }

    fn uses_host_network(&self) -> bool {
        self.inner.uses_host_network()
    }

    fn notary(&self) -> Option<Arc<dyn Notary>> {
        self.inner.notary()
    }

    fn stats(&self) -> TransportStats {
        self.inner.stats()
    }

    async fn close(&self) {
        self.inner.close().await;
    }
}
