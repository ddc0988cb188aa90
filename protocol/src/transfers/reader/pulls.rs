//! The pulls to one peer: at most one is open, and its reply is a train, a stream or a trial.

use std::collections::VecDeque;
use std::time::Duration;

use crate::message::Part;
use crate::path::Peer;
use crate::time::Timestamp;
use crate::transfers::reader::credit::Credit;
use crate::transfers::{Arrivals, Pace, Settings};
use crate::tuning::{FIRST_BACK_OFF, LONGEST_BACK_OFF, REQUEST_LIFETIME, stream_patience};

/// The credit is renewed so many times while it is used up once. A few renewals may then be lost.
const RENEWALS: u64 = 8;

/// Late parts are still used for so many pulls that have ended.
const MAX_ENDED: usize = 8;

/// A part of the reply to a pull.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PulledPart {
    /// The nonce of the pull.
    pub(crate) nonce: u64,
    pub(crate) part: Part,
    /// Bytes of its deltas.
    pub(crate) bytes: usize,
    /// The most credit that the source uses; 0 if it sends only trains.
    pub(crate) most_credit: u64,
    /// It was of use.
    pub(crate) progressed: bool,
    pub(crate) is_busy: bool,
}

/// A pull whose reply is awaited, or may still arrive.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expected {
    nonce: u64,
    pub(super) started: Timestamp,
    /// The reply is only measured. Its sender is not the source, and must not spoil the parts so far.
    pub(crate) is_trial: bool,
}

/// The nonce, the part and the window of a pull or a credit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    pub(crate) nonce: u64,
    /// Its index is the number of parts that have arrived. Unless it is the last, credit follows.
    pub(crate) part: Part,
    pub(crate) window: usize,
}

#[derive(Clone, Debug)]
struct Open {
    pull: Expected,
    peer: Peer,
    window: usize,
    round_trip: Duration,
    arrivals: Arrivals,
    /// Once the source has said that it takes credit.
    stream: Option<Stream>,
}

#[derive(Clone, Copy, Debug)]
struct Stream {
    /// The bytes that had arrived in order at the last renewal.
    confirmed: u64,
    most_credit: u64,
    progressed_at: Timestamp,
    /// The source is asked to end it.
    is_closing: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Pulls {
    open: Option<Open>,
    ended: VecDeque<Expected>,
    pace: Pace,
    /// `None` if the transport or the peer carries only trains.
    credit: Option<Credit>,
    /// Pulls in a row that have brought nothing, or have stalled.
    pub(super) failures: u32,
    /// No pull is sent before this time.
    pub(super) ready_at: Timestamp,
    /// Bytes of useful parts that no transfer has been credited with yet.
    pub(super) delivered: u64,
    /// When the last trial ended, and its bytes per second.
    pub(super) trial: Option<(Timestamp, f64)>,
}

impl Pulls {
    pub(super) fn new(round_trip: Option<Duration>, settings: &Settings, now: Timestamp) -> Pulls {
        Pulls {
            open: None,
            ended: VecDeque::new(),
            pace: Pace::new(round_trip, now),
            credit: settings.link.paces().then(|| Credit::new(settings.max_credit(), now)),
            failures: 0,
            ready_at: Timestamp::MIN,
            delivered: 0,
            trial: None,
        }
    }

    pub(super) fn open(&self) -> Option<Expected> {
        self.open.as_ref().map(|open| open.pull)
    }

    /// Whether the open pull has brought nothing so far.
    pub(super) fn is_undecided(&self) -> bool {
        self.open.as_ref().is_some_and(|open| !open.arrivals.progressed)
    }

    pub(super) fn expects(&self, nonce: u64) -> Option<Expected> {
        self.open().iter().chain(&self.ended).find(|pull| pull.nonce == nonce).copied()
    }

    /// Whether there is nothing left to remember.
    pub(super) fn is_old(&self, settings: &Settings, now: Timestamp) -> bool {
        self.open.is_none() && now.since(self.pace.used_at) > REQUEST_LIFETIME.of(settings.interval)
    }

    /// Opens a pull. A `trial` has this many bytes.
    pub(super) fn begin(
        &mut self,
        (peer, round_trip): (Peer, Duration),
        (nonce, trial): (u64, Option<usize>),
        settings: &Settings,
        now: Timestamp,
    ) -> Terms {
        debug_assert!(self.open.is_none(), "one pull per peer");
        let credit = self.credit.as_ref().filter(|_| trial.is_none()).map(|it| it.bytes(now));
        let window = trial.or(credit).unwrap_or(self.pace.window.min(settings.max_train));
        let pull = Expected { nonce, started: now, is_trial: trial.is_some() };
        let arrivals = Arrivals::new(now);
        self.open = Some(Open { pull, peer, window, round_trip, arrivals, stream: None });
        Terms { nonce, part: Part { last: credit.is_none(), ..Part::default() }, window }
    }

    /// Records a part. True if the pull is complete, or its credit should be renewed.
    pub(super) fn record(
        &mut self,
        peer: &Peer,
        part: &PulledPart,
        settings: &Settings,
        now: Timestamp,
    ) -> bool {
        self.delivered += if part.progressed { part.bytes as u64 } else { 0 };
        let Some(open) = self.open.as_mut().filter(|open| open.pull.nonce == part.nonce) else {
            return false;
        };
        let elapsed = now.since(open.pull.started);
        if open.arrivals.is_empty() {
            self.pace.record_round_trip(elapsed);
        }
        open.peer = peer.clone();
        let is_useful = if open.pull.is_trial { part.bytes > 0 } else { part.progressed };
        open.arrivals.record(part.part, part.bytes, is_useful, now);
        let takes_credit = part.most_credit > 0 && !open.pull.is_trial;
        if let Some(credit) = self.credit.as_mut().filter(|_| takes_credit) {
            let stream = open.stream.get_or_insert_with(|| {
                credit.set_round_trip(elapsed, settings.interval);
                Stream { confirmed: 0, most_credit: 0, progressed_at: now, is_closing: false }
            });
            credit.record(part.bytes, now);
            stream.most_credit = part.most_credit;
            // The source's idea of what this node has is wrong, and only a new pull corrects it.
            stream.is_closing |= !is_useful;
            if !stream.is_closing {
                stream.progressed_at = now;
            }
        }
        open.arrivals.is_complete() || open.needs_credit()
    }

    /// Renews the credit of a stream, if that is due. With `closes`, the source is asked to end it.
    pub(super) fn renew(&mut self, closes: bool, now: Timestamp) -> Option<(Peer, Terms)> {
        let open = self.open.as_mut().filter(|open| open.needs_credit())?;
        let (stream, credit) = (open.stream.as_mut()?, self.credit.as_ref()?);
        let (index, bytes) = open.arrivals.in_order();
        (stream.confirmed, open.window) = (bytes, credit.bytes(now));
        stream.is_closing |= closes;
        let part = Part { index, last: stream.is_closing, more: false };
        Some((open.peer.clone(), Terms { nonce: open.pull.nonce, part, window: open.window }))
    }

    /// When the open pull ends, unless more of its reply arrives.
    pub(super) fn due(&self, settings: &Settings) -> Timestamp {
        let Some(open) = &self.open else { return Timestamp::MAX };
        match open.stream.as_ref().zip(self.credit.as_ref()) {
            _ if open.arrivals.is_complete() => Timestamp::MIN,
            Some((stream, credit)) => stream.progressed_at + stream_patience(credit.round_trip()),
            None => {
                let times = (open.round_trip, self.pace.took);
                settings.end_of_train(&open.arrivals, open.window, times)
            }
        }
    }

    /// Ends the open pull. Returns what has arrived, unless it was a trial.
    pub(super) fn end(&mut self, settings: &Settings, now: Timestamp) -> Option<Arrivals> {
        let Open { pull, window, arrivals, stream, .. } = self.open.take()?;
        self.ended.truncate(MAX_ENDED - 1);
        self.ended.push_front(pull);
        self.pace.used_at = now;
        if arrivals.progressed {
            let has_stalled = stream.is_some() && !arrivals.is_complete();
            (self.failures, self.ready_at) = (u32::from(has_stalled), now);
        } else {
            // Chance, from the nonce, keeps the readers of a busy peer from coming back together.
            let pause = FIRST_BACK_OFF.saturating_mul(3_u32.saturating_pow(self.failures));
            let pause = pause.min(LONGEST_BACK_OFF.of(settings.interval));
            self.ready_at = pull.started + pause * (8 + (pull.nonce % 8) as u32) / 16;
            self.failures = self.failures.saturating_add(1);
        }
        if pull.is_trial {
            let took = arrivals.active_at().since(pull.started).max(Duration::from_micros(1));
            let bytes = arrivals.in_order().1.min(window as u64);
            self.trial = Some((now, bytes as f64 / took.as_secs_f64()));
            return None;
        }
        if stream.is_none() {
            self.credit.take_if(|_| arrivals.progressed);
            self.pace.record_train(&arrivals, window, settings);
        } else if let Some(credit) = self.credit.as_mut().filter(|_| arrivals.has_gap()) {
            credit.record_loss();
        }
        Some(arrivals)
    }
}

impl Open {
    fn needs_credit(&self) -> bool {
        self.stream.as_ref().is_some_and(|stream| {
            let used = self.arrivals.in_order().1 - stream.confirmed;
            let credit = stream.most_credit.min(self.window as u64);
            used > credit / RENEWALS && !self.arrivals.has_last()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::{Limits, LinkLimits};
    use crate::path::Path;
    use crate::wire::VersionRange;

    /// The window of the pull after a stream that has stalled, with or without its second part.
    fn window_after(indexes: [u32; 2]) -> usize {
        let link = LinkLimits::new(64 << 10, 1_100_000).with_max_peers(Some(12));
        let settings = Settings::new(&Limits::default(), link, Duration::from_secs(1));
        let path = Path { remote: ([192, 0, 2, 1], 7_280).into(), handle: 0 };
        let peer = Peer { node_id: "source".into(), path, token: 0, versions: VersionRange::BUILD };
        let (round_trip, now) = (Duration::from_millis(100), Timestamp::from_millis(100));
        let mut pulls = Pulls::new(Some(round_trip), &settings, Timestamp::ZERO);
        pulls.begin((peer.clone(), round_trip), (1, None), &settings, Timestamp::ZERO);
        for index in indexes {
            let part = PulledPart {
                nonce: 1,
                part: Part { index, last: false, more: false },
                bytes: 100_000,
                most_credit: u64::MAX,
                progressed: true,
                is_busy: false,
            };
            pulls.record(&peer, &part, &settings, now);
        }
        pulls.end(&settings, now);
        pulls.begin((peer, round_trip), (2, None), &settings, now).window
    }

    #[test]
    fn a_stream_that_has_lost_a_part_gets_less_credit() {
        assert!(window_after([0, 2]) < window_after([0, 1]));
    }
}
