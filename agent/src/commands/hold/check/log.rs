//! Decides which results of the check are logged.

use std::time::Duration;

use tokio::time::Instant;

use crate::commands::hold::state::State;

/// The minimum time until another reason is logged, because a reason may contain a timestamp.
const REASON_SPACING: Duration = Duration::from_secs(3);

pub(super) struct Log<'a> {
    key: &'a str,
    /// The last reason that was logged, and when.
    logged: Option<(String, Instant)>,
}

impl<'a> Log<'a> {
    pub(super) fn new(key: &'a str) -> Self {
        Log { key, logged: None }
    }

    /// Returns the line for a check that has passed, or has failed for this reason.
    pub(super) fn line(
        &mut self,
        before: State,
        after: State,
        reason: Option<String>,
        now: Instant,
    ) -> Option<String> {
        let key = self.key;
        let has_changed = before.is_listed() != after.is_listed();
        let Some(reason) = reason else {
            return has_changed.then(|| format!("setting {key:?}: the check passes"));
        };

        let is_news = (self.logged.as_ref())
            .is_none_or(|(logged, at)| *logged != reason && now >= *at + REASON_SPACING);
        let line = if has_changed {
            format!("deleting {key:?}: the check fails: {reason}")
        } else if after.awaits_check() && is_news {
            format!("not setting {key:?} until the check passes: {reason}")
        } else {
            return None;
        };
        self.logged = Some((reason, now));
        Some(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::hold::state::{Event, FailureKind};

    /// Returns the lines for checks that fail for these reasons, one per second.
    fn lines(mut state: State, reasons: &[&str]) -> Vec<String> {
        let (mut log, mut now) = (Log::new("web"), Instant::now());
        let fail = |reason: &&str| {
            let before = state;
            state = state.after(Event::CheckFailed(FailureKind::Other));
            now += Duration::from_secs(1);
            log.line(before, state, Some((*reason).to_owned()), now)
        };
        reasons.iter().filter_map(fail).collect()
    }

    #[test]
    fn a_changed_reason_is_logged_but_not_too_often() {
        let reasons = ["refused", "503", "404", "404", "404", "404", "404", "404", "500"];

        let expected = ["refused", "404", "500"]
            .map(|reason| format!(r#"not setting "web" until the check passes: {reason}"#));
        assert_eq!(lines(State::new(true), &reasons), expected);
    }

    #[test]
    fn failures_that_change_nothing_for_the_key_are_not_logged() {
        let listed = State::new(true).after(Event::CheckPassed);

        assert_eq!(lines(listed, &["1", "2"]), [r#"deleting "web": the check fails: 2"#]);
        assert_eq!(lines(listed.after(Event::Stopping), &["1", "2"]), [""; 0]);
    }
}
