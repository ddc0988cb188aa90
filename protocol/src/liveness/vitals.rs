//! The heartbeats of one peer, and the decision whether it is alive.

use std::time::Duration;

use crate::digest::{apparent_distance, is_later};
use crate::liveness::health::SelfHealth;
use crate::liveness::silences::{CALM_SILENCE, Silences};
use crate::liveness::window::Window;
use crate::log::MAX_VERSION;
use crate::time::Timestamp;
use crate::tuning::SLOWEST_PEER;

/// Silence that is tolerated beyond the usual silence of all members, in intervals (rule D4).
const MARGIN: f32 = 3.0;
/// How many deviations above its own mean are tolerated of a member that is heard less often than
/// the others (rule D4).
const DEVIATIONS: f32 = 4.0;
/// A member is a suspect for this long before phi reaches 8, in intervals (rule D9). With more, the
/// search for it would be a considerable part of the traffic.
const SUSPECT: f32 = 1.75;
/// Minimum deviation by which an outage is recognised, in intervals.
const LEAST_DEVIATION: f32 = 0.42;

/// A sample this many deviations above the mean is an outage.
const OUTAGE: f32 = 6.0;
/// What is left of the stretch by a slow relay after each heartbeat that took another way.
const STRETCH_FADING: f32 = 0.9;

/// A member that needs more than so many times the usual allowance says nothing about the others.
const TYPICAL: f32 = 1.25;

/// The scale of phi: it has this value when the tolerated silence is over.
const SCALE: f32 = 8.0;

/// Parameters of the failure detector, and what it has learnt about the network.
#[derive(Clone, Debug)]
pub(crate) struct Detector {
    pub(crate) interval: Duration,
    pub(crate) phi_threshold: f64,
    pub(crate) max_interval: Duration,
    silences: Silences,
    /// The stretch of the peer whose message is being handled.
    sender_stretch: f32,
    /// The stretch of the slowest live member.
    slowest: f32,
}

impl Detector {
    pub(crate) fn new(interval: Duration, phi_threshold: f64, max_interval: Duration) -> Detector {
        let silences = Silences::new(interval);
        Detector {
            interval,
            phi_threshold,
            max_interval,
            silences,
            sender_stretch: 1.0,
            slowest: 1.0,
        }
    }

    /// The heartbeats that follow come from a peer with this gossip interval.
    pub(crate) fn set_sender_interval(&mut self, interval: Duration) {
        self.sender_stretch = self.stretch_of(interval);
    }

    /// Sets the longest gossip interval of any live member.
    pub(crate) fn set_slowest(&mut self, interval: Duration) {
        self.slowest = self.stretch_of(interval);
    }

    fn stretch_of(&self, interval: Duration) -> f32 {
        if interval <= self.interval {
            1.0
        } else {
            interval.div_duration_f32(self.interval).min(SLOWEST_PEER)
        }
    }

    /// The silence at which phi is 8, in seconds, for a member that is heard as often as others.
    fn usual_allowance(&self) -> f32 {
        MARGIN * self.interval.as_secs_f32() + self.silences.usual()
    }

    /// The silence that is tolerated if phi is 8 after `allowance` seconds.
    fn timeout(&self, allowance: f32) -> Duration {
        let seconds = self.phi_threshold / f64::from(SCALE) * f64::from(allowance);
        Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
    }

    /// The threshold as a multiple of its default, to which all timeouts are proportional.
    pub(crate) fn patience(&self) -> f32 {
        self.phi_threshold as f32 / SCALE
    }

    /// Once in each round.
    pub(crate) fn update(&mut self) {
        self.silences.update();
    }
}

/// Detection time on a steady network.
pub(crate) fn calm_timeout(interval: Duration, phi_threshold: f64) -> Duration {
    let allowance = f64::from(MARGIN + CALM_SILENCE);
    let factor = phi_threshold / f64::from(SCALE) * allowance;
    interval.mul_f64(factor.clamp(0.0, 1e6))
}

/// How long a live member has been silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    /// No longer than usual.
    Heard,
    /// Longer than usual. It counts towards a shared silence (rule D7).
    Late,
    /// Its timeout is nearly over (rule D9).
    Suspect,
}

/// What the failure detector knows about one peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Vitals {
    heartbeat: u64,
    last_heartbeat_at: Timestamp,
    window: Window,
    /// How many times as long as this node's the peer's gossip interval is; at least 1 (rule D11).
    own_stretch: f32,
    /// The same for the slowest of the peer and its recent relays.
    stretch: f32,
    /// Seconds beyond its timeout, because others share its present silence (rule D7).
    extra: f32,
}

impl Vitals {
    /// A peer that was just discovered.
    pub(crate) fn new(heartbeat: u64, last_heartbeat_at: Timestamp, detector: &Detector) -> Vitals {
        Vitals {
            heartbeat,
            last_heartbeat_at,
            window: Window::prior(detector.interval),
            own_stretch: 1.0,
            stretch: detector.sender_stretch.max(detector.slowest),
            extra: 0.0,
        }
    }

    /// Sets the peer's gossip interval, if it is known.
    pub(crate) fn set_interval(&mut self, interval: Option<Duration>, detector: &mut Detector) {
        self.own_stretch = interval.map_or(1.0, |interval| detector.stretch_of(interval));
        self.stretch = self.stretch.max(self.own_stretch);
        detector.slowest = detector.slowest.max(self.own_stretch);
    }

    /// The interval by which heartbeats of the peer in the present message are compared.
    pub(crate) fn interval(&self, detector: &Detector) -> Duration {
        let stretch = self.stretch.max(detector.sender_stretch);
        if stretch > 1.0 { detector.interval.mul_f32(stretch) } else { detector.interval }
    }

    /// The latest heartbeat.
    pub(crate) fn heartbeat(&self) -> u64 {
        self.heartbeat
    }

    /// When the peer emitted the latest heartbeat, as far as known. May be before this process
    /// started.
    pub(crate) fn last_heartbeat_at(&self) -> Timestamp {
        self.last_heartbeat_at
    }

    /// Replaces a heartbeat that was too high. The next one from this number on counts again.
    pub(crate) fn lower(&mut self, heartbeat: u64) {
        self.heartbeat = heartbeat;
    }

    /// Records a heartbeat that the peer emitted `age` ago (rules D2 and D3). True if it is newer
    /// than the last one.
    ///
    /// The age of a known heartbeat is ignored: relays disagree on it, and both the lowest and the
    /// highest age lead to errors.
    pub(crate) fn record(
        &mut self,
        heartbeat: u64,
        age: Duration,
        now: Timestamp,
        health: &SelfHealth,
        detector: &mut Detector,
    ) -> bool {
        if heartbeat <= self.heartbeat || heartbeat > MAX_VERSION {
            return false;
        }
        let ahead = apparent_distance(heartbeat - self.heartbeat);
        let silence = now.since(self.last_heartbeat_at);
        if !is_later(ahead, silence, age, detector.interval) {
            // A later heartbeat would be younger. Of a live peer, such a number may be false, and
            // must not hide the real ones. Of others, members compare whole numbers and need the
            // highest.
            if !self.revives(now, detector) {
                self.heartbeat = heartbeat;
            }
            return false;
        }
        let elapsed = self.silence(now, health);
        self.stretch =
            (self.stretch * STRETCH_FADING).max(self.own_stretch).max(detector.sender_stretch);
        self.heartbeat = heartbeat;
        self.last_heartbeat_at = self.last_heartbeat_at.max(now - age);
        // If the heartbeat is too old to make the peer alive, it says nothing about how regularly
        // heartbeats arrive. As a sample, it would increase the timeout until dead peers look
        // alive.
        if self.revives(now, detector) {
            let is_shared = std::mem::take(&mut self.extra) > 0.0;
            let least = LEAST_DEVIATION * detector.interval.as_secs_f32();
            let most = self.window.mean() + OUTAGE * self.window.deviation().max(least);
            let is_typical = self.allowance(detector) <= detector.usual_allowance() * TYPICAL;
            self.window.sample(elapsed.min(detector.max_interval), most, is_shared);
            // A longer silence was an outage of this member, and says nothing about others. Its own
            // timeout may be higher, if it is often silent for that long.
            if is_typical
                && self.stretch <= 1.0
                && elapsed <= detector.timeout(detector.usual_allowance())
            {
                detector.silences.record(elapsed);
            }
        }
        true
    }

    /// Time since the latest heartbeat, without own pauses.
    pub(crate) fn silence(&self, now: Timestamp, health: &SelfHealth) -> Duration {
        let forgiven = health.forgiven(self.last_heartbeat_at, now);
        now.since(self.last_heartbeat_at).saturating_sub(forgiven)
    }

    /// The silence at which phi is 8.
    fn allowance(&self, detector: &Detector) -> f32 {
        let own = self.window.mean() + DEVIATIONS * self.window.deviation();
        own.max(detector.usual_allowance() * self.stretch)
    }

    /// How much silence is tolerated now: the timeout, and the extra time of a shared silence.
    pub(crate) fn tolerated(&self, detector: &Detector) -> Duration {
        self.timeout(detector).saturating_add(self.extra())
    }

    pub(crate) fn extra(&self) -> Duration {
        Duration::try_from_secs_f32(self.extra).unwrap_or(Duration::MAX)
    }

    /// It is no suspect any more.
    pub(crate) fn end_extra(&mut self) {
        self.extra = 0.0;
    }

    /// Sets the extra time to what the present share of late members gives (rule D7).
    ///
    /// After an outage, members return one by one. So when the share falls, this one keeps as much
    /// time again as it has been overdue.
    pub(crate) fn extend(
        &mut self,
        extra: Duration,
        now: Timestamp,
        health: &SelfHealth,
        detector: &Detector,
    ) {
        let overdue = self.silence(now, health).saturating_sub(self.timeout(detector));
        if overdue > self.extra().saturating_add(detector.interval / 2) {
            // Its silence was its own. Those that are late now have another reason.
            return;
        }
        self.extra = self.extra.min(2.0 * overdue.as_secs_f32()).max(extra.as_secs_f32());
    }

    /// How much silence is tolerated if no other member is late.
    pub(crate) fn timeout(&self, detector: &Detector) -> Duration {
        detector.timeout(self.allowance(detector))
    }

    /// How much more is tolerated if the heartbeats may now come through the slowest member.
    pub(crate) fn detour(&self, detector: &Detector) -> Duration {
        detector.timeout(detector.usual_allowance() * (detector.slowest - self.stretch).max(0.0))
    }

    /// Also returns the seconds that are left of its timeout.
    pub(crate) fn standing(
        &self,
        now: Timestamp,
        health: &SelfHealth,
        detector: &Detector,
    ) -> (Standing, f32) {
        let elapsed = self.silence(now, health).as_secs_f32() / detector.patience();
        let interval = self.stretch * detector.interval.as_secs_f32();
        // Beyond a gateway or a slow link, a member is regularly later than most.
        let own_usual = self.window.mean() + DEVIATIONS / 2.0 * self.window.deviation();
        let left = self.allowance(detector) - elapsed;
        let standing = match left / interval {
            left if left < SUSPECT => Standing::Suspect,
            left if left < MARGIN && elapsed > own_usual => Standing::Late,
            _ => Standing::Heard,
        };
        (standing, left * detector.patience())
    }

    /// Whether the latest heartbeat is recent enough to make a dead or new peer alive. Own pauses
    /// are not subtracted, because other nodes have measured the age.
    pub(crate) fn revives(&self, now: Timestamp, detector: &Detector) -> bool {
        now.since(self.last_heartbeat_at).as_secs_f32()
            <= detector.patience() * self.allowance(detector)
    }
}
