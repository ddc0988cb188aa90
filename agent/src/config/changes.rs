//! Decides which changes of the configuration a running agent can apply.
//!
//! The configuration in effect changes only through [`Config::adopt`]. A setting that belongs to no
//! [`Part`] therefore keeps its value from startup, and is reported as awaiting a restart.

use std::path::{PathBuf, absolute};

use super::parse::{address, boolean, count, duration_or_off, log_filter, number, size};
use super::settings::{KEYS_TABLE, Setting};
use super::{Config, SETTINGS, TlsFiles, Transport, Values};

/// A part of the configuration that a reload applies atomically, whether or not other parts fail.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    Log,
    OnSigterm,
    Seeds,
    Credentials,
    Keys,
}

impl Config {
    /// Returns the part to which a setting belongs, or `None` if changing it requires a restart.
    fn part_of(&self, setting: &str, new: &Config) -> Option<Part> {
        let keeps_tls = self.transport.tls().is_some() && new.transport.tls().is_some();
        match setting {
            "log" => Some(Part::Log),
            "on_sigterm" => Some(Part::OnSigterm),
            "seeds" => Some(Part::Seeds),
            "secret_file" | "tls.ca" | "tls.cert" | "tls.key" | "tls.crls" if keeps_tls => {
                Some(Part::Credentials)
            }
            _ => None,
        }
    }

    /// Returns the settings that differ in `new`, and that only a restart applies.
    pub(crate) fn awaiting_restart(&self, new: &Config) -> Vec<&'static str> {
        let changed = self.values.differences(&new.values);
        changed.filter(|name| self.part_of(name, new).is_none()).collect()
    }

    /// Returns the other settings that differ in `new`, and `keys` if any key does.
    pub(crate) fn awaiting_reload(&self, new: &Config) -> Vec<&'static str> {
        let changed = self.values.differences(&new.values);
        let keys = (self.keys != new.keys).then_some(KEYS_TABLE);
        changed.filter(|name| self.part_of(name, new).is_some()).chain(keys).collect()
    }

    /// Returns the credentials that a reload of `new` reads, or `None` with a plain transport.
    pub(crate) fn credentials_after_reload(&self, new: &Config) -> Option<TlsFiles> {
        let current = self.transport.tls()?;
        Some(current.with_sources_of(new.transport.tls().unwrap_or(current)))
    }

    /// Records that a part of `new` has taken effect.
    pub(crate) fn adopt(&mut self, part: Part, new: &Config) {
        for name in self.awaiting_reload(new) {
            if self.part_of(name, new) == Some(part) {
                self.values.settings.insert(name, new.values.given(name).to_vec());
            }
        }

        match part {
            Part::Log => self.log.clone_from(&new.log),
            Part::OnSigterm => self.on_sigterm = new.on_sigterm,
            Part::Seeds => self.seeds.clone_from(&new.seeds),
            Part::Credentials => {
                use Transport::{Auto, Quic, TcpTls};
                if let Some(reloaded) = self.credentials_after_reload(new)
                    && let Auto(files, _) | Quic(files, _) | TcpTls(files, _) = &mut self.transport
                {
                    *files = reloaded;
                }
            }
            Part::Keys => {
                self.keys.clone_from(&new.keys);
                self.values.keys.clone_from(&new.values.keys);
            }
        }
    }
}

impl Values {
    /// The names of settings that differ, regardless of origin and spelling. Ignores key-values.
    fn differences(&self, other: &Values) -> impl Iterator<Item = &'static str> {
        let changed =
            SETTINGS.iter().filter(|setting| self.canonical(setting) != other.canonical(setting));
        changed.map(|setting| setting.name)
    }

    /// Returns the values of a setting in a form that all their spellings share.
    fn canonical(&self, setting: &Setting) -> Vec<String> {
        let texts = self.given(setting.name).iter().map(|given| &given.text);
        let mut values: Vec<_> = match setting.value {
            // An empty value switches a path off.
            "DIR" | "FILE" | "PATH" if texts.clone().all(|text| !text.is_empty()) => {
                self.paths(setting.name).into_iter().map(canonical_path).collect()
            }
            // Settings that the transport does not use may be invalid.
            _ => texts
                .map(|text| canonical_text(setting, text).unwrap_or_else(|_| text.clone()))
                .collect(),
        };

        // Addresses are listed by preference, but other lists are sets.
        if setting.value != "ADDR" {
            values.sort();
        }
        values
    }
}

fn canonical_path(path: PathBuf) -> String {
    let path: PathBuf = absolute(&path).unwrap_or(path).components().collect();
    path.display().to_string()
}

fn canonical_text(setting: &Setting, text: &str) -> Result<String, String> {
    Ok(match setting.value {
        "ADDR" | "HOST:PORT" => address(text)?.to_string(),
        "BOOL" => boolean(text)?.to_string(),
        "COUNT" => count(text)?.to_string(),
        "LEVEL" => log_filter(text)?.to_string(),
        "NUMBER" => number(text)?.to_string(),
        "SIZE" => size::<u64>(text)?.to_string(),
        "TIME" => format!("{:?}", duration_or_off(text)?.unwrap_or_default()),
        "NAME" if setting.name == "transport" => text.trim().to_ascii_lowercase().replace('_', "-"),
        "ACTION" | "FORMAT" | "NAME" => text.trim().to_ascii_lowercase(),
        _ => text.to_owned(),
    })
}
