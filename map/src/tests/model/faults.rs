//! The faults of the model check.

use rand::RngExt as _;

use super::oracle::Outcome;
use super::world::{ENDINGS, Ending, FILLER, GRACEFUL_ENDINGS, World};
use crate::tests::harness::{CHANNEL, secs, set_clock};

const NOW_MS: u64 = 1_800_000_000_000;
const YEAR_MS: u64 = 31_536_000_000;

impl World {
    /// Injects a random fault, and lets a little time pass.
    pub(super) async fn inject_fault(&mut self) -> Outcome {
        if self.participants().is_empty() {
            self.revive().await;
        }
        let (participants, down) = (self.participants(), self.down());
        let (node, participant) = (self.pick(&self.cluster.running()), self.pick(&participants));
        let rate = self.pick(&[0.0, 0.1, 1.0]);
        let is_calm = !self.oracle.is_troubled;

        match self.rng.random_range(0..21) {
            0 | 1 => drop(self.stop(node).await),
            2 | 3 if !down.is_empty() => {
                let host = self.pick(&down);
                self.restart(host).await;
            }
            4 | 5 => self.restart_some().await,
            6 if is_calm && participants.len() > 1 => self.restart_in_turn(rate).await?,
            7 if is_calm && self.cluster.len() < 20 => self.replace_all(rate).await?,
            8 | 9 => self.partition().await?,
            10 => self.change_clock(participant),
            11 if self.hosts.borrow().len() < 7 => drop(self.add_host().await),
            12 => self.pause(node, rate).await?,
            13 => self.restart_all(participant, rate).await?,
            14 => self.fill_state(participant),
            15 => self.write_burst(participant).await?,
            16 if node != participant && participants.contains(&node) => {
                self.restart_beside_hung(node, participant, rate).await?;
            }
            17 => self.broadcast_highest_stamp(node),
            2 | 3 => {}
            _ => self.settle().await?,
        }

        let seconds = self.pick(&[0.0, 0.3, 1.5, 6.0]);
        self.run(seconds, rate * 3.0).await
    }

    async fn restart_some(&mut self) {
        let mut stopped = Vec::new();
        for host in self.cluster.running() {
            if self.rng.random_bool(0.5) {
                stopped.extend(self.stop(host).await.then_some(host));
            }
        }
        for host in stopped {
            self.restart(host).await;
        }
    }

    /// No survivor is chosen: each step only waits for `open`.
    async fn restart_in_turn(&mut self, rate: f64) -> Outcome {
        self.count("rolling restarts");
        self.revive().await;
        for host in self.participants() {
            self.until_open(host, rate).await?;
        }

        let is_graceful = self.rng.random_bool(0.7);
        for host in self.participants() {
            let writes = if is_graceful { self.pick(&[1, 30]) } else { 0 };
            self.write_durably(host, writes)?;
            let ending = self.pick(if is_graceful { &GRACEFUL_ENDINGS } else { &ENDINGS });
            self.end(host, ending).await;
            self.restart(host).await;
            self.until_open(host, rate).await?;
        }
        if is_graceful { self.settle().await } else { Ok(()) }
    }

    async fn replace_all(&mut self, rate: f64) -> Outcome {
        self.count("replacements of all");
        for old in self.participants() {
            let new = self.add_host().await;
            self.until_open(new, rate).await?;
            let ending = self.pick(&ENDINGS);
            self.end(old, ending).await;
            self.hosts.borrow_mut().retain(|host| *host != old);
        }
        Ok(())
    }

    async fn partition(&mut self) -> Outcome {
        self.oracle.is_troubled = true;
        let hosts = self.hosts.borrow().clone();
        let (one, other): (Vec<_>, Vec<_>) = hosts.iter().partition(|_| self.rng.random_bool(0.4));
        if self.rng.random_bool(0.2) {
            self.count("one-way blocks");
            self.cluster.block(&one, &other);
        } else {
            self.cluster.partition(&one, &other);
        }

        // Long enough for the broadcasts to expire, and for each side to forget the other.
        if self.rng.random_bool(0.5) {
            self.count("long partitions");
            self.run(5.0, 1.0).await?;
            self.run(75.0, 0.0).await?;
        }
        Ok(())
    }

    fn change_clock(&mut self, host: usize) {
        self.count("clock jumps");
        let now = NOW_MS + self.cluster.elapsed().as_millis() as u64;
        let reading = self.pick(&[now, now + 3_000, now - 60_000, now + 10 * YEAR_MS, 0, u64::MAX]);
        set_clock(&self.cluster, host, reading);
    }

    async fn pause(&mut self, host: usize, rate: f64) -> Outcome {
        self.count("pauses");
        self.oracle.is_troubled = true;
        self.cluster.pause(host);
        self.oracle.processes.entry(host).or_default().is_stalled = true;

        let seconds = self.pick(&[2.0, 8.0, 70.0]);
        self.run(seconds, rate / 4.0).await?;
        self.cluster.resume(host);
        self.oracle.processes.entry(host).or_default().is_stalled = false;
        Ok(())
    }

    /// Crashes all hosts. Without storage, `keeper` restarts with a backup. It may hang instead of
    /// joining.
    async fn restart_all(&mut self, keeper: usize, rate: f64) -> Outcome {
        self.count("restarts of all");
        if !self.has_storage {
            self.settle().await?;
        }
        let mut backup = (!self.has_storage).then(|| self.table(keeper));
        let (does_keeper_hang, is_concurrent) =
            (self.rng.random_bool(0.3), self.rng.random_bool(0.5));

        let was_troubled = self.oracle.is_troubled;
        (self.oracle.is_troubled, self.is_only_on_disks) = (true, true);
        for host in self.cluster.running() {
            self.end(host, Ending::HostCrash).await;
        }

        // Also those that were down, because a node whose seeds are all silent is never synced.
        for host in self.down() {
            match backup.take_if(|_| host == keeper) {
                Some(backup) => self.restart_with(host, Some(backup)).await,
                None => self.restart(host).await,
            }
            if host == keeper && does_keeper_hang {
                self.hang(host, true);
            }
            let seconds = if is_concurrent { 0.0 } else { self.pick(&[0.0, 0.5, 6.0]) };
            self.run(seconds, rate).await?;
        }

        // Nodes that start together must open with the best of their tables.
        self.oracle.is_troubled = was_troubled || !is_concurrent || does_keeper_hang;
        if does_keeper_hang && !was_troubled && self.behind_nat.is_empty() {
            for host in self.participants().into_iter().filter(|host| *host != keeper) {
                self.until_open(host, 0.0).await?;
                if let Some(error) = self.app(host).take_errors().pop() {
                    return Err(format!("fails to open: node {host}, {error}"));
                }
            }
        }
        self.hang(keeper, false);
        self.settle().await
    }

    fn fill_state(&mut self, host: usize) {
        let node = self.cluster.node(host);
        // An application that fills its state before it opens the map gets an error from `open`.
        if self.app(host).is_open() {
            let _ = (0..40).try_for_each(|at| node.set(format!("{FILLER}{at}"), "").map(drop));
            self.count("full states");
        }
    }

    /// Writes that exceed the quota for broadcasts must not wait for the usual announcement.
    async fn write_burst(&mut self, host: usize) -> Outcome {
        self.count("bursts");
        self.settle().await?;
        (0..30).try_for_each(|at| self.write(host, at % 6))?;

        self.run(if self.behind_nat.is_empty() { 6.0 } else { 20.0 }, 0.0).await?;
        if self.do_all_agree() { Ok(()) } else { Err("slow burst".into()) }
    }

    async fn restart_beside_hung(&mut self, host: usize, hung: usize, rate: f64) -> Outcome {
        self.count("hung participants");
        self.hang(hung, true);
        if self.stop(host).await {
            self.restart(host).await;
        }

        let is_source = |it| it != host && it != hung && !self.behind_nat.contains(&it);
        let has_source = self.oracle.rooted().any(is_source);
        if has_source && !self.oracle.is_troubled {
            self.until_open(host, rate).await?;
        } else {
            self.run(70.0, 0.0).await?;
        }
        self.hang(hung, false);
        Ok(())
    }

    fn broadcast_highest_stamp(&mut self, host: usize) {
        let record = format!("{} 1 a", u64::MAX);
        if self.cluster.node(host).broadcast(CHANNEL, record, secs(5.0)).is_ok() {
            self.count("highest stamps");
        }
    }
}
