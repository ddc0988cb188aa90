//! How often a promise was not demanded, and why. An exemption that nearly always applies shows that
//! the schedules do not test its promise.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;

#[derive(Default)]
pub(super) struct Exemptions(RefCell<BTreeMap<&'static str, Count>>);

#[derive(Default)]
struct Count {
    applied: u64,
    cases: u64,
}

impl Exemptions {
    /// Counts one case of an exemption, and returns `applies`.
    pub(super) fn count(&self, exemption: &'static str, applies: bool) -> bool {
        let mut counts = self.0.borrow_mut();
        let count = counts.entry(exemption).or_default();
        count.cases += 1;
        count.applied += u64::from(applies);
        applies
    }
}

impl fmt::Display for Exemptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "applied   cases  exemption")?;
        for (exemption, Count { applied, cases }) in self.0.borrow().iter() {
            writeln!(f, "{applied:7} {cases:7}  {exemption}")?;
        }
        Ok(())
    }
}
