//! Readers that have received the same broadcasts, and skip the late ones, end on the same one. A
//! broadcast that was sent after its sender had received another is the newer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

type Id = Arc<str>;

/// What one stream has returned.
#[derive(Default)]
pub(super) struct Received {
    pub(super) ids: BTreeSet<Id>,
    /// The last one that was not late.
    newest: Option<Id>,
}

#[derive(Default)]
pub(super) struct Agreement {
    /// What the sender of each broadcast had received.
    predecessors: BTreeMap<Id, BTreeSet<Id>>,
    /// The newest of each set of broadcasts that a reader has had, at any time.
    outcomes: BTreeMap<BTreeSet<Id>, Id>,
}

impl Agreement {
    pub(super) fn record_send(&mut self, id: Id, sender: &Received) {
        self.predecessors.insert(id, sender.ids.clone());
    }

    /// Adds a broadcast to what a reader has received, and checks on which one it would end.
    pub(super) fn check(
        &mut self,
        reader: &mut Received,
        id: Id,
        is_late: bool,
    ) -> Result<(), String> {
        reader.ids.insert(Arc::clone(&id));
        if !is_late {
            reader.newest = Some(id);
        }
        let newest = reader.newest.as_ref().ok_or("the first broadcast is late")?;
        if let Some(later) = reader.ids.iter().find(|id| self.predecessors[*id].contains(newest)) {
            return Err(format!("a broadcast outranks its successor: {newest} before {later}"));
        }
        let agreed = self.outcomes.entry(reader.ids.clone()).or_insert_with(|| Arc::clone(newest));
        if agreed != newest {
            return Err(format!("readers end on different broadcasts: {agreed} and {newest}"));
        }
        Ok(())
    }
}

/// Checks readers of `a` and `b`, which were sent at once, and of `c`, whose sender had `a`. Each
/// reader is a word with a letter for each broadcast, in upper case if it was late.
fn check_readers(readers: &[&str]) -> Result<(), String> {
    let mut agreement = Agreement::default();
    let mut sender = Received::default();
    agreement.record_send("a".into(), &sender);
    agreement.record_send("b".into(), &sender);
    agreement.check(&mut sender, "a".into(), false)?;
    agreement.record_send("c".into(), &sender);
    for letters in readers {
        let mut reader = Received::default();
        for letter in letters.chars() {
            let id = letter.to_lowercase().to_string().into();
            agreement.check(&mut reader, id, letter.is_uppercase())?;
        }
    }
    Ok(())
}

#[test]
fn the_checker_accepts_any_common_order_and_rejects_broken_readers() {
    assert_eq!(check_readers(&["abc", "bAc", "cBA"]), Ok(()));
    assert_eq!(check_readers(&["aBc", "bac"]), Ok(()));
    for (readers, expected) in [
        (&["ab", "ba"][..], "end on different"),
        (&["aB", "bA"], "end on different"),
        (&["aC"], "outranks its successor"),
        (&["ca"], "outranks its successor"),
        (&["A"], "first broadcast is late"),
    ] {
        let complaint = check_readers(readers).expect_err("they are broken");
        assert!(complaint.contains(expected), "{readers:?}: {complaint}");
    }
}
