//! `chitchat demo --check`: performs each action of the page, and checks what the nodes report.

use std::collections::HashSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use chitchat_admin::api::Status;

use super::cluster::{Action, Cluster};
use super::links::SIDES;
use super::messages::{LARGE_VALUE_LEN, Request};
use super::overview::{Node, Overview};
use super::process::Condition;
use super::settings::{MEMBERS, NAMES, STRANGER};
use super::story::Story;
use crate::exit::Failure;
use crate::output::Style;

/// Timeout per step, long enough for a busy machine, and for several retries of QUIC.
const TIMEOUT: Duration = Duration::from_secs(100);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Check<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) story: Story,
}

impl Check<'_> {
    pub(super) async fn run(&mut self) -> Result<(), Failure> {
        self.write(0, "backup").await?;
        self.until_arrived("backup", 0..MEMBERS).await?;
        self.block_and_unblock_udp().await?;
        self.split_and_heal().await?;
        self.broadcast(1, "hello").await?;
        self.until_arrived("hello", 0..MEMBERS).await?;
        self.disturb(2, Action::Kill, "is killed").await?;
        self.disturb(3, Action::Pause, "is suspended, as on an overloaded machine").await?;
        self.disturb(1, Action::CutOff, "is cut off from all others").await?;
        self.leave(4).await?;
        self.write_large(0).await?;
        self.start_stranger().await
    }

    async fn write(&mut self, node: usize, value: &str) -> Result<(), Failure> {
        self.story.say(Style::Plain, &format!("{} writes task={value}", NAMES[node]))?;
        let request = Request::Write { key: "task".to_owned(), value: value.to_owned() };
        self.cluster.responsive(node)?.call(request).await.map_err(Failure::failed)
    }

    async fn write_large(&mut self, node: usize) -> Result<(), Failure> {
        self.story.say(Style::Plain, &format!("{} writes 1 MB", NAMES[node]))?;
        let request = Request::large_write()?;
        self.cluster.responsive(node)?.call(request).await.map_err(Failure::failed)?;
        let has_it = |node: &Node| node.view.entries().any(|it| it.value_len == LARGE_VALUE_LEN);
        self.until("1 MB to be on all nodes", |overview| overview.nodes.iter().all(has_it)).await?;
        self.story.say(Style::Good, "1 MB is on all nodes")
    }

    async fn broadcast(&mut self, node: usize, text: &str) -> Result<(), Failure> {
        self.story.say(Style::Plain, &format!("{} broadcasts {text:?}", NAMES[node]))?;
        let request = Request::Broadcast { text: text.to_owned() };
        self.cluster.responsive(node)?.call(request).await.map_err(Failure::failed)
    }

    async fn block_and_unblock_udp(&mut self) -> Result<(), Failure> {
        let failures_before = self.until_links_use("quic").await?.failures();
        self.story.say(Style::Plain, "UDP is blocked")?;
        self.cluster.links.set_udp_blocked(true);
        self.write(1, "upload").await?;
        self.until_arrived("upload", 0..MEMBERS).await?;
        self.until_links_use("tcp-tls").await?;
        self.story.say(Style::Good, "all links have switched to TCP")?;
        self.story.say(Style::Plain, "UDP is unblocked")?;
        self.cluster.links.set_udp_blocked(false);
        if self.until_links_use("quic").await?.failures() > failures_before {
            return Err(Failure::failed(
                "a node was marked dead while the links switched protocols; \
                 if this machine is overloaded, try again when it is idle",
            ));
        }
        self.story.say(Style::Good, "all links are back on QUIC, and no node was marked dead")
    }

    async fn split_and_heal(&mut self) -> Result<(), Failure> {
        let values = ["merge", "reindex"];
        self.story.say(Style::Plain, "the network is split")?;
        self.cluster.links.set_split(true);
        self.until("each side to mark the other dead", |overview| {
            let sees_half = |node: &Node| node.view.live_members().count() == MEMBERS / 2;
            overview.distinct_views == 2 && overview.nodes.iter().all(sees_half)
        })
        .await?;
        self.story.say(Style::Good, "each side marks the other dead")?;
        for (side, value) in SIDES.into_iter().zip(values) {
            self.write(side.start, value).await?;
            self.until_arrived(value, side).await?;
        }
        self.story.say(Style::Plain, "the network is healed")?;
        self.cluster.links.set_split(false);
        for value in values {
            self.until_arrived(value, 0..MEMBERS).await?;
        }
        self.until_converged().await?;
        self.story.say(Style::Good, "all views agree again")
    }

    async fn disturb(&mut self, node: usize, action: Action, what: &str) -> Result<(), Failure> {
        let name = NAMES[node];
        self.story.say(Style::Plain, &format!("{name} {what}"))?;
        self.cluster.act(node, action).await?;
        self.until_others_see(name, Status::Dead).await?;
        self.story.say(Style::Good, &format!("all others mark {name} dead"))?;
        self.bring_back(node).await
    }

    async fn leave(&mut self, node: usize) -> Result<(), Failure> {
        let name = NAMES[node];
        self.story.say(Style::Plain, &format!("{name} leaves"))?;
        self.cluster.act(node, Action::Leave).await?;
        self.until_others_see(name, Status::Left).await?;
        let has_exited = |overview: &Overview| overview.nodes[node].condition == Condition::Left;
        self.until(&format!("{name} to exit"), has_exited).await?;
        self.story.say(Style::Good, &format!("all others know that {name} has left"))?;
        self.bring_back(node).await
    }

    async fn bring_back(&mut self, node: usize) -> Result<(), Failure> {
        let name = NAMES[node];
        self.cluster.act(node, Action::BringBack).await?;
        self.until_converged().await?;
        self.story.say(Style::Good, &format!("{name} is back, and all others mark it alive"))
    }

    async fn start_stranger(&mut self) -> Result<(), Failure> {
        self.story
            .say(Style::Plain, "an untrusted node starts, with a certificate from another CA")?;
        self.cluster.act(STRANGER, Action::BringBack).await?;
        self.until("all members to reject the untrusted node", |overview| {
            let is_rejected = overview.stranger.as_ref().is_some_and(|stranger| {
                stranger.rejected_by.len() == MEMBERS && stranger.known_members == 0
            });
            is_rejected && overview.nodes.iter().all(|node| node.view.members.len() == MEMBERS)
        })
        .await?;
        self.cluster.act(STRANGER, Action::Kill).await?;
        self.story
            .say(Style::Good, "all members reject the untrusted node, and it knows none of them")
    }

    /// Waits until these nodes have a key or broadcast with this value, and no others.
    async fn until_arrived(&mut self, value: &str, nodes: Range<usize>) -> Result<(), Failure> {
        let delay = |node: &Node| node.view.entries().find(|entry| entry.value == value)?.delay_ms;
        let names = &NAMES[nodes];
        let has_arrived = |overview: &Overview| {
            overview.nodes.iter().all(|node| delay(node).is_some() == names.contains(&node.name))
        };
        let place = match names.len() {
            MEMBERS => "on all nodes".to_owned(),
            _ => format!("only on {}", names.join(", ")),
        };
        let overview = self.until(&format!("{value:?} to be {place}"), has_arrived).await?;
        let longest = overview.nodes.iter().filter_map(delay).fold(0.0, f64::max);
        self.story.say(Style::Good, &format!("{value:?} is {place} after {longest:.1} ms"))
    }

    /// Waits until both ends of every link have reported this transport. They need not do so at the
    /// same time, because on a busy machine any stall can move a link to TCP again.
    async fn until_links_use(&mut self, transport: &str) -> Result<Overview, Failure> {
        let mut reported = HashSet::new();
        let all_use_it = |overview: &Overview| {
            for node in &overview.nodes {
                for (peer, member) in &node.view.members {
                    if member.transport.as_deref() == Some(transport) {
                        reported.insert((node.name, peer.clone()));
                    }
                }
            }
            reported.len() == MEMBERS * (MEMBERS - 1)
        };
        self.until(&format!("all links to use {transport}"), all_use_it).await
    }

    async fn until_others_see(&mut self, name: &str, status: Status) -> Result<(), Failure> {
        let sees = |node: &Node| node.view.members.get(name).is_some_and(|it| it.status == status);
        let all_see =
            |overview: &Overview| overview.nodes.iter().filter(|node| node.name != name).all(sees);
        self.until(&format!("all others to see {name} as {status:?}"), all_see).await.map(drop)
    }

    /// Waits until every node sees all others alive, with the same keys.
    pub(super) async fn until_converged(&mut self) -> Result<(), Failure> {
        let sees_all = |node: &Node| node.view.live_members().count() == MEMBERS;
        let all_agree = |overview: &Overview| {
            overview.distinct_views == 1 && overview.nodes.iter().all(sees_all)
        };
        self.until("all nodes to see each other", all_agree).await.map(drop)
    }

    async fn until(
        &mut self,
        what: &str,
        mut holds: impl FnMut(&Overview) -> bool,
    ) -> Result<Overview, Failure> {
        let end = Instant::now() + TIMEOUT;
        while Instant::now() < end {
            let overview = self.cluster.overview();
            if holds(&overview) {
                return Ok(overview);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let seconds = TIMEOUT.as_secs();
        Err(Failure::failed(format!("timed out after {seconds} s: waited for {what}")))
    }
}
