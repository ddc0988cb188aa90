//! The keys with which the node starts. They include the stored ones, so no peer sees it without them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use chitchat::protocol::ConfigError;

use super::contents::overrides;
use super::row::{KeyValues, Kind, Row};
use crate::config::Config;

/// Maximum number of keys that a message names.
pub(super) const MAX_NAMED: usize = 10;

pub(crate) struct InitialKeys {
    pub(crate) values: KeyValues,
    /// The time to live that some of them get once the node runs.
    pub(crate) ttls: BTreeMap<String, Duration>,
}

/// Combines the configured and the stored keys, and lets `complete` add those of the agent itself.
///
/// Also returns the stored keys that had to be left out, because a limit was lowered or the
/// configuration has grown. Without a running agent, nobody could delete them.
pub(super) fn restore(
    config: &Config,
    rows: &[Row],
    complete: impl Fn(&mut KeyValues),
) -> (InitialKeys, BTreeSet<String>) {
    let now = SystemTime::now();
    for row in rows.iter().filter(|it| it.kind != Kind::Peer && !it.is_current(&config.keys)) {
        tracing::info!(key = row.key, "the changed configuration replaces a stored key");
    }

    let mut stored: Vec<&Row> = overrides(rows, &config.keys, now).into_values().collect();
    let combine = |stored: &[&Row]| {
        let mut values = config.keys.clone();
        for Row { key, value, .. } in stored {
            match value {
                Some(value) => values.insert(key.clone(), value.clone()),
                None => values.remove(key),
            };
        }
        complete(&mut values);
        values
    };

    let mut values = combine(&stored);
    let mut rejected = BTreeSet::new();
    if let Err(error) = validate(config, values.clone()) {
        rejected = remove_excess(config, &mut stored, combine);
        values = combine(&stored);
        report_rejected(&rejected, &error);
    }
    report_restored(config, &stored);

    let ttl = |row: &&Row| Some((row.key.clone(), row.expiry?.time_left(now)?));
    (InitialKeys { values, ttls: stored.iter().filter_map(ttl).collect() }, rejected)
}

fn validate(config: &Config, values: KeyValues) -> Result<(), ConfigError> {
    let mut protocol = config.node.protocol().clone();
    protocol.initial_key_values = values.into_iter().collect();
    protocol.validate_with(config.transport.link_limits())
}

/// Removes the values that are too large on their own, and then the largest ones until the rest fit.
fn remove_excess(
    config: &Config,
    stored: &mut Vec<&Row>,
    combine: impl Fn(&[&Row]) -> KeyValues,
) -> BTreeSet<String> {
    let mut protocol = config.node.protocol().clone();
    let mut is_too_large = |row: &Row| {
        protocol.initial_key_values =
            Vec::from_iter(row.value.clone().map(|it| (row.key.clone(), it)));
        protocol.validate_with(config.transport.link_limits()).is_err()
    };
    let mut excess: Vec<_> = stored.extract_if(.., |row| is_too_large(row)).collect();

    // Deletions come first, and always stay.
    stored.sort_by_key(|row| row.value.as_ref().map(|value| row.key.len() + value.len()));
    let deletions = stored.partition_point(|row| row.value.is_none());
    let counts = Vec::from_iter(deletions + 1..=stored.len());
    let fitting =
        counts.partition_point(|&count| validate(config, combine(&stored[..count])).is_ok());
    excess.extend(stored.drain(deletions + fitting..));

    excess.into_iter().map(|row| row.key.clone()).collect()
}

fn report_rejected(rejected: &BTreeSet<String>, error: &ConfigError) {
    if !rejected.is_empty() {
        let keys: Vec<_> = rejected.iter().take(MAX_NAMED).collect();
        let count = rejected.len();
        tracing::warn!(count, ?keys, %error, "stored keys exceed a limit: starting without them");
    }
}

fn report_restored(config: &Config, stored: &[&Row]) {
    if stored.is_empty() {
        return;
    }
    let overriding = stored.iter().filter(|row| row.value.as_ref() != config.keys.get(&row.key));
    let overridden: Vec<_> =
        overriding.filter(|row| row.configured.is_some()).map(|row| &row.key).collect();
    tracing::info!(count = stored.len(), ?overridden, "restored the stored keys");
}
