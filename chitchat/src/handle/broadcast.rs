//! Sends broadcasts, and subscribes to them.

use std::sync::Arc;
use std::time::Duration;

use crate::handle::ChitchatHandle;
use crate::handle::readers::broadcasts::BroadcastStream;
use crate::shared::broadcast::{Broadcasts, lock, record};
use crate::types::broadcast::{Broadcast, BroadcastQuota};
use crate::types::broadcast_error::BroadcastError;
use crate::types::error::Error;

impl ChitchatHandle {
    /// Sends a message to a topic's [readers](Self::broadcasts) on all nodes, including this one.
    ///
    /// Returns the broadcast's [id](Broadcast::id), and never waits for the network.
    ///
    /// If one node that stays up has received it, every node that is connected before `ttl` expires
    /// receives it, even if this node crashes, leaves or restarts. This node's broadcasts arrive in
    /// order unless they are relayed. After a restart, another node needs a few gossip intervals to
    /// take over, so choose a `ttl` well above the outages that it should outlast.
    ///
    /// Time in transit extends `ttl`, [as for a key](Self::set_with_ttl), so a reader can receive a
    /// broadcast that has already expired on this node. If a deadline matters, put it in the text.
    ///
    /// Broadcasts are stored in keys that start with `chitchat:broadcast/`. Listings, events,
    /// subscriptions and [`replace_prefix`](Self::replace_prefix) skip these keys, unless you name
    /// that prefix.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let network = chitchat::transport::memory::MemoryNetwork::new(1);
    /// # let config = chitchat::ChitchatConfig::builder("c", "n").listen(["0.0.0.0:0"]).build()?;
    /// # let node = chitchat::spawn(config, network.transport()).await?;
    /// node.broadcast("invalidate", "/index.html", Duration::from_mins(1))?;
    /// let mut broadcasts = node.broadcasts("invalidate")?;
    /// let broadcast = broadcasts.next().await.ok_or("the node has ended")?;
    /// assert_eq!((&*broadcast.text, broadcast.sender), ("/index.html", node.id()));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Broadcast`] if the topic, the text or `ttl` is invalid or exceeds a limit
    /// of [`Broadcast`], or if this node has [too many](BroadcastError::TooMany) unexpired
    /// broadcasts. Returns [`Error::Rejected`] if its state is full or it has left, and
    /// [`Error::Closed`] if it has stopped. Nothing is sent in these cases.
    pub fn broadcast(
        &self,
        topic: impl AsRef<str>,
        text: impl AsRef<str>,
        ttl: Duration,
    ) -> Result<Arc<str>, Error> {
        let topic = topic.as_ref();
        let text = text.as_ref();
        check_topic(topic)?;
        if text.len() > Broadcast::MAX_TEXT_LEN {
            let limit = Broadcast::MAX_TEXT_LEN;
            return Err(BroadcastError::TextTooLong { len: text.len(), limit }.into());
        }
        if ttl.is_zero() || ttl > Broadcast::MAX_TTL {
            return Err(BroadcastError::TtlOutOfRange { ttl, limit: Broadcast::MAX_TTL }.into());
        }

        let shared = self.shared();
        let Broadcasts { inbox, outbox, .. } = &shared.broadcasts;
        // Process pending arrivals first, so that the new stamp is higher than all received ones.
        inbox.sort_all();
        shared.with_node(|node, now| {
            let stamp = inbox.stamps.next(inbox.wall_clock_ms());
            let id = lock(outbox).send(node, topic, text, ttl, stamp, now)?;
            inbox.stamps.advance_to(stamp);
            Ok(id)
        })?
    }

    /// Returns the limit on this node's unexpired [broadcasts](Self::broadcast), and its use.
    ///
    /// This is cheap enough to call before each broadcast, for example to leave room for others.
    #[must_use]
    pub fn broadcast_quota(&self) -> BroadcastQuota {
        let shared = self.shared();
        lock(&shared.broadcasts.outbox).quota(shared.clock.now())
    }

    /// Subscribes to the [broadcasts](Self::broadcast) of all nodes on a topic.
    ///
    /// The stream starts with the unexpired broadcasts, oldest first, and returns each broadcast
    /// once.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Broadcast`] if the topic is empty, too long, or contains control
    /// characters.
    pub fn broadcasts(&self, topic: impl AsRef<str>) -> Result<BroadcastStream, Error> {
        let topic = topic.as_ref();
        check_topic(topic)?;
        Ok(BroadcastStream::new(topic, self.shared()))
    }
}

fn check_topic(topic: &str) -> Result<(), BroadcastError> {
    let limit = Broadcast::MAX_TOPIC_LEN;
    if topic.len() > limit {
        return Err(BroadcastError::TopicTooLong { len: topic.len(), limit });
    }
    if record::is_name(topic) { Ok(()) } else { Err(BroadcastError::BadTopic) }
}
