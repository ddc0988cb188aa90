//! On which broadcast a reader ends if it skips the late ones.
//!
//! - A much later broadcast wins, whatever the clocks and the senders have done.
//! - Readers that have received the same broadcasts end on the same one, and a broadcast that was sent
//!   after its sender had received another is the newer. The only exemption is that ages may contradict
//!   stamps among the last broadcasts, after a wrong stamp or a long transit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::exemptions::Exemptions;

/// Stamps order the broadcasts whose ages differ by at most this.
const WINDOW: Duration = Duration::from_secs(3);
/// Times to live are rounded to milliseconds at each hop.
const ROUNDING: Duration = Duration::from_millis(10);
/// Stamps count hundredths of a second, so each broadcast of a schedule may put them one ahead.
const USUAL_LEAD: Duration = Duration::from_millis(1_200);

type Id = Arc<str>;

/// What one stream has returned.
#[derive(Default)]
pub(super) struct Received {
    /// When each broadcast was sent, according to its age.
    estimates: BTreeMap<Id, Duration>,
    /// The last one that was not late.
    newest: Option<Id>,
}

impl Received {
    pub(super) fn add(&mut self, id: Id, estimate: Duration, is_late: bool) {
        self.estimates.insert(Arc::clone(&id), estimate);
        if !is_late {
            self.newest = Some(id);
        }
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        self.estimates.contains_key(id)
    }

    fn ids(&self) -> BTreeSet<Id> {
        self.estimates.keys().cloned().collect()
    }
}

struct Sent {
    at: Duration,
    /// What its sender had received.
    predecessors: BTreeSet<Id>,
    /// No clock had been wrong, and there had been no burst.
    has_right_stamp: bool,
}

/// A broadcast as one reader has it.
struct Arrival<'a> {
    id: &'a Id,
    sent: &'a Sent,
    estimate: Duration,
}

impl Arrival<'_> {
    /// Whether the reader takes it for much later than `other`, although its stamp may be lower.
    fn may_contradict(&self, other: &Arrival<'_>) -> bool {
        let are_right = self.sent.has_right_stamp && other.sent.has_right_stamp;
        let has_higher_stamp = self.sent.predecessors.contains(other.id)
            || are_right && self.sent.at > other.sent.at + USUAL_LEAD;
        self.estimate + ROUNDING > other.estimate + WINDOW && !has_higher_stamp
    }
}

pub(super) struct Agreement {
    /// By how much an age may be too low.
    longest_transit: Duration,
    are_stamps_right: bool,
    sent: BTreeMap<Id, Sent>,
    /// The newest of each set of broadcasts that a reader has had, at any time.
    outcomes: BTreeMap<BTreeSet<Id>, Id>,
}

impl Agreement {
    pub(super) fn new(longest_transit: Duration) -> Agreement {
        Agreement {
            longest_transit,
            are_stamps_right: true,
            sent: BTreeMap::new(),
            outcomes: BTreeMap::new(),
        }
    }

    /// From now on, stamps may differ from the true time.
    pub(super) fn record_wrong_stamps(&mut self) {
        self.are_stamps_right = false;
    }

    pub(super) fn record_send(&mut self, id: Id, sender: &Received, at: Duration) {
        let sent = Sent { at, predecessors: sender.ids(), has_right_stamp: self.are_stamps_right };
        self.sent.insert(id, sent);
    }

    /// Checks on which broadcast a reader would end now.
    pub(super) fn check(
        &mut self,
        reader: &Received,
        exemptions: &Exemptions,
    ) -> Result<(), String> {
        let newest = reader.newest.as_ref().ok_or("the first broadcast is late")?;
        let mut arrivals: Vec<Arrival<'_>> = (reader.estimates.iter())
            .map(|(id, estimate)| Arrival { id, sent: &self.sent[id], estimate: *estimate })
            .collect();
        arrivals.sort_by_key(|arrival| arrival.sent.at);
        for Arrival { id, sent, estimate } in &arrivals {
            if *estimate + ROUNDING < sent.at || *estimate > sent.at + self.longest_transit {
                return Err(format!(
                    "an age is wrong: {id} of {:?} seems of {estimate:?}",
                    sent.at
                ));
            }
        }

        let much_later = after_last_gap(&arrivals, |arrival| arrival.estimate);
        if much_later.iter().all(|arrival| arrival.id != newest) {
            let later = much_later[0].id;
            return Err(format!("a broadcast outranks a much later one: {newest} before {later}"));
        }

        // Every reader finds this gap, so what came before it matters to none.
        let last = after_last_gap(&arrivals, |arrival| arrival.sent.at + self.longest_transit);
        let may_differ = last.iter().any(|one| last.iter().any(|other| one.may_contradict(other)));
        if exemptions.count("readers may differ: ages may contradict stamps", may_differ) {
            return Ok(());
        }
        if let Some(later) = arrivals.iter().find(|later| later.sent.predecessors.contains(newest))
        {
            let later = later.id;
            return Err(format!("a broadcast outranks its successor: {newest} before {later}"));
        }
        let agreed = self.outcomes.entry(reader.ids()).or_insert_with(|| Arc::clone(newest));
        if agreed != newest {
            return Err(format!("readers end on different broadcasts: {agreed} and {newest}"));
        }
        Ok(())
    }
}

/// The last broadcasts, all sent more than the window after any earlier one `seems_sent_at`.
fn after_last_gap<'a>(
    arrivals: &'a [Arrival<'a>],
    seems_sent_at: impl Fn(&Arrival<'_>) -> Duration,
) -> &'a [Arrival<'a>] {
    let follows_gap = |index: &usize| {
        let is_much_earlier =
            |earlier| seems_sent_at(earlier) + WINDOW + ROUNDING < arrivals[*index].sent.at;
        arrivals[..*index].iter().all(is_much_earlier)
    };
    &arrivals[(0..arrivals.len()).rfind(follows_gap).unwrap_or(0)..]
}

/// Checks readers of these broadcasts. Each reader is a word with a letter for each broadcast, in upper
/// case if it was late.
///
/// | broadcast | sent at (s) | remark |
/// | --- | --- | --- |
/// | `a`, `b` | 0 | |
/// | `c` | 0 | its sender had `a` |
/// | `d`, `e` | 10 | after a wrong clock |
/// | `f` | 13 | at the edge of the window |
/// | `g` | 13 | it seems to be of 15 s |
fn check_readers(readers: &[&str]) -> Result<(), String> {
    let sent_at = |letter: char| match letter {
        'a'..='c' => Duration::ZERO,
        'd' | 'e' => Duration::from_secs(10),
        _ => Duration::from_secs(13),
    };
    let mut agreement = Agreement::new(Duration::from_secs(1));
    for letter in 'a'..='g' {
        let mut sender = Received::default();
        match letter {
            'c' => sender.add("a".into(), Duration::ZERO, false),
            'd' => agreement.record_wrong_stamps(),
            _ => {}
        }
        agreement.record_send(letter.to_string().into(), &sender, sent_at(letter));
    }
    for letters in readers {
        let mut reader = Received::default();
        for letter in letters.chars() {
            let name = letter.to_ascii_lowercase();
            let transit = Duration::from_secs(if name == 'g' { 2 } else { 0 });
            reader.add(name.to_string().into(), sent_at(name) + transit, letter.is_uppercase());
            agreement.check(&reader, &Exemptions::default())?;
        }
    }
    Ok(())
}

#[test]
fn the_checker_accepts_any_common_order_and_rejects_broken_readers() {
    assert_eq!(check_readers(&["abc", "bAc", "cBA"]), Ok(()));
    assert_eq!(check_readers(&["aBc", "bac"]), Ok(()));
    assert_eq!(check_readers(&["adF", "adf"]), Ok(()));
    for (readers, expected) in [
        (&["ab", "ba"][..], "end on different"),
        (&["aB", "bA"], "end on different"),
        (&["ade", "aed"], "end on different"),
        (&["aC"], "outranks its successor"),
        (&["ca"], "outranks its successor"),
        (&["aD"], "outranks a much later one"),
        (&["dfa"], "outranks a much later one"),
        (&["g"], "age is wrong"),
        (&["A"], "first broadcast is late"),
    ] {
        let complaint = check_readers(readers).expect_err("they are broken");
        assert!(complaint.contains(expected), "{readers:?}: {complaint}");
    }
}
