//! Keys that clients have set. Of a stored and a configured value, the later change wins.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chitchat_admin::KeyStore;
use serde::{Deserialize, Serialize};

use super::folder::{Folder, hash};

type KeyValues = BTreeMap<String, String>;

#[derive(Serialize, Deserialize)]
struct Record<Text> {
    key: Text,
    value: Text,
    /// The key's value in the configuration at the time of the write.
    configured: Option<Text>,
}

pub(crate) struct StoredKeys {
    folder: Arc<Folder>,
    /// The keys of the configuration. The lock also orders writes.
    configured: Mutex<KeyValues>,
}

fn file_name(key: &str) -> String {
    format!("key-{}.json", hash(key.as_bytes()))
}

fn is_key_file(name: &str) -> bool {
    let hash = name.strip_prefix("key-").and_then(|rest| rest.strip_suffix(".json"));
    hash.is_some_and(|hash| hash.len() == 32 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

impl StoredKeys {
    pub(super) fn new(folder: Arc<Folder>, configured: KeyValues) -> StoredKeys {
        StoredKeys { folder, configured: Mutex::new(configured) }
    }

    fn lock(&self) -> MutexGuard<'_, KeyValues> {
        self.configured.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads all keys, and drops those that have changed in the configuration since.
    pub(super) fn load(&self) -> io::Result<KeyValues> {
        let configured = self.lock();
        let mut restored = KeyValues::new();
        for name in self.folder.names()?.iter().filter(|name| is_key_file(name)) {
            let Some(record) = self.folder.read::<Record<String>>(name)? else { continue };
            if record.configured.as_ref() == configured.get(&record.key) {
                restored.insert(record.key, record.value);
            } else {
                tracing::info!(key = record.key, "the changed configuration replaces a stored key");
                self.folder.remove(name)?;
            }
        }
        Ok(restored)
    }

    /// Keeps a value that the node no longer accepts out of its way.
    pub(crate) fn set_aside(&self, key: &str, reason: &str) -> io::Result<()> {
        self.folder.set_aside(&file_name(key), reason)
    }

    /// A key has a new value in the configuration, which `apply` writes to the node.
    pub(crate) fn reconfigure(
        &self,
        key: &str,
        value: Option<&str>,
        apply: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let mut configured = self.lock();
        match value {
            Some(value) => configured.insert(key.to_owned(), value.to_owned()),
            None => configured.remove(key),
        };
        apply()?;
        self.folder.remove(&file_name(key))
    }

    fn explain(&self, error: &io::Error, outcome: &str) -> io::Error {
        let path = self.folder.path.display();
        io::Error::other(format!(
            "cannot write to {path}, so {outcome}: {error}; check its space and permissions"
        ))
    }
}

impl KeyStore for StoredKeys {
    fn write(
        &self,
        key: &str,
        value: Option<&str>,
        apply: &mut dyn FnMut() -> bool,
    ) -> io::Result<()> {
        let guard = self.lock();
        let configured = guard.get(key).map(String::as_str);
        let staged = value.map(|value| self.folder.stage(&Record { key, value, configured }));
        let staged =
            staged.transpose().map_err(|error| self.explain(&error, "the key is unchanged"))?;
        if !apply() {
            return Ok(());
        }
        let stored = match staged {
            Some(staged) => self.folder.commit(staged, &file_name(key)),
            None => self.folder.remove(&file_name(key)),
        };
        stored.map_err(|error| self.explain(&error, "a restart may undo this change"))
    }
}
