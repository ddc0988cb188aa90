//! The files of single keys: `key-HASH.json` has a value, and `deleted-HASH.json` the deletion of a
//! configured key.
//!
//! Deletions have names of their own so that an agent that is rolled back, and does not support
//! them, still reads all values. Such an agent may store a value next to a deletion, so values win.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::directory::{self, Content, Directory, hash};

const VALUE_PREFIX: &str = "key-";
const DELETION_PREFIX: &str = "deleted-";

pub(super) type KeyValues = BTreeMap<String, String>;

#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) key: String,
    /// `None` for a deletion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) value: Option<String>,
    /// The key's value in the configuration at the time of the write.
    pub(super) configured: Option<String>,
}

impl Record {
    pub(super) fn file_name(&self) -> String {
        if self.value.is_some() { value_file(&self.key) } else { deletion_file(&self.key) }
    }

    /// Whether the key has not changed in the configuration since the write.
    fn is_current(&self, configured: &KeyValues) -> bool {
        self.configured.as_ref() == configured.get(&self.key)
    }
}

pub(super) fn value_file(key: &str) -> String {
    format!("{VALUE_PREFIX}{}.json", hash(key.as_bytes()))
}

pub(super) fn deletion_file(key: &str) -> String {
    format!("{DELETION_PREFIX}{}.json", hash(key.as_bytes()))
}

pub(super) fn is_record(name: &str) -> bool {
    let rest = name.strip_prefix(VALUE_PREFIX).or_else(|| name.strip_prefix(DELETION_PREFIX));
    let hash = rest.and_then(|rest| rest.strip_suffix(".json"));
    hash.is_some_and(|hash| hash.len() == 32 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Reads all records, and removes those whose key has changed in the configuration since.
pub(super) fn load(folder: &Directory, configured: &KeyValues) -> io::Result<Vec<Record>> {
    let (mut records, mut has_removed) = (Vec::new(), false);
    for name in folder.names()?.iter().filter(|name| is_record(name)) {
        let Some(record) = folder.read::<Record>(name)? else { continue };
        if record.is_current(configured) {
            records.push(record);
        } else {
            tracing::info!(key = record.key, "the changed configuration replaces a stored key");
            folder.unlink(name)?;
            has_removed = true;
        }
    }

    if has_removed {
        folder.sync()?;
    }
    Ok(records)
}

/// Like [`load`], without locking or changing anything.
pub(super) fn peek(path: &Path, configured: &KeyValues) -> io::Result<Vec<Record>> {
    let names = directory::names(path)?;
    if names.iter().any(|name| directory::is_journal(name)) {
        return Err(io::Error::other("a change of several keys is incomplete"));
    }

    let mut records = Vec::new();
    for name in names.iter().filter(|name| is_record(name)) {
        if let Content::Whole(record) = directory::read::<Record>(path, name)?
            && record.is_current(configured)
        {
            records.push(record);
        }
    }
    Ok(records)
}
