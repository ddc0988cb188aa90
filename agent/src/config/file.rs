//! Reads settings from a TOML file.

use std::io::Read as _;
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::error::ConfigError;
use super::settings::{Given, KEYS_TABLE, Origin, SETTINGS, Setting, Takes, Values, most_similar};
use super::tls::SECRET_VARIABLE;

/// Parsing takes several times the length in memory.
const LIMIT_MIB: u64 = 16;
/// The shortest secret, which ends with `=` and so looks like the name of a setting.
const SECRET_LEN: usize = 43;

/// A pipe gives its text once, but a reload and `doctor` read the configuration again.
static PIPED: OnceLock<String> = OnceLock::new();

struct File<'a> {
    path: Arc<Path>,
    text: &'a str,
    /// The offsets of all newlines, so that a file with many keys is not searched for each.
    newlines: Vec<usize>,
}

pub(super) fn read(path: &Path) -> Result<Values, ConfigError> {
    let path = &*super::paths::expand_home(path);

    let is_pipe = path.metadata().is_ok_and(|file| file.file_type().is_fifo());
    let text = match PIPED.get() {
        Some(text) if is_pipe => text.clone(),
        _ => read_text(path)?,
    };
    if is_pipe {
        PIPED.get_or_init(|| text.clone());
    }

    let file = File::new(path, &text);
    let root = DeTable::parse(&text).map_err(|error| file.syntax_error(&error))?;
    let mut values = Values::default();
    file.take_table("", root.get_ref(), &mut values)?;
    Ok(values)
}

/// Finds a setting that is a string, in a file that may have errors elsewhere.
pub(super) fn salvage(path: &Path, name: &str) -> Option<String> {
    let path = super::paths::expand_home(path);
    let text = if path.is_file() { read_text(&path).ok()? } else { PIPED.get()?.clone() };
    let (root, _errors) = DeTable::parse_recoverable(&text);

    let (table, name) = match name.split_once('.') {
        Some((table, name)) => (root.get_ref().get(table)?.get_ref().as_table()?, name),
        None => (root.get_ref(), name),
    };
    table.get(name)?.get_ref().as_str().map(str::to_owned)
}

/// Reads UTF-8, or UTF-16 with a byte order mark, as Windows PowerShell writes it.
fn read_text(path: &Path) -> Result<String, ConfigError> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take((LIMIT_MIB << 20) + 1).read_to_end(&mut bytes))
        .map_err(|error| crate::ownership::explain(&error, path, rustix::fs::Access::READ_OK))
        .map_err(|reason| ConfigError::Unreadable { path: path.to_owned(), reason })?;
    if bytes.len() as u64 > LIMIT_MIB << 20 {
        return Err(ConfigError::TooLong { path: path.to_owned(), limit_mib: LIMIT_MIB });
    }
    let text = match bytes.as_chunks() {
        ([[0xff, 0xfe], units @ ..], []) => from_utf16(units, u16::from_le_bytes),
        ([[0xfe, 0xff], units @ ..], []) => from_utf16(units, u16::from_be_bytes),
        _ => str::from_utf8(&bytes).ok().map(str::to_owned),
    };
    text.ok_or_else(|| {
        let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        let origin = File::new(path, valid).origin(valid.len());
        ConfigError::BadValue {
            origin,
            reason: "unknown encoding; save the file as UTF-8".to_owned(),
        }
    })
}

fn from_utf16(units: &[[u8; 2]], unit: fn([u8; 2]) -> u16) -> Option<String> {
    char::decode_utf16(units.iter().copied().map(unit)).collect::<Result<_, _>>().ok()
}

impl<'a> File<'a> {
    fn new(path: &Path, text: &'a str) -> Self {
        let newlines = text.match_indices('\n').map(|(offset, _)| offset).collect();
        File { path: path.into(), text, newlines }
    }

    /// The parser takes a bare word for a broken number or boolean, and says so.
    fn syntax_error(&self, error: &toml::de::Error) -> ConfigError {
        let offset = error.span().map_or(0, |span| span.start);
        let origin = self.origin(offset);
        let before = self.text.get(..offset).unwrap_or_default();
        let begin = before.rfind('\n').map_or(0, |newline| newline + 1);
        let line = self.text[begin..].split(['\n', '#']).next().unwrap_or_default();
        if let Some(cause) = pasting_mistake(line) {
            return ConfigError::BadValue { origin, reason: format!("invalid TOML: {cause}") };
        }
        match line.split_once('=') {
            Some((name, value))
                if offset > begin + name.len()
                    && !value.contains(['"', '\''])
                    && name.trim().len() < SECRET_LEN =>
            {
                let reason = format!(
                    "invalid TOML: the value of `{}` needs quotes; write it as \"text\"",
                    name.trim()
                );
                ConfigError::BadValue { origin, reason }
            }
            _ => ConfigError::Syntax { origin, reason: error.message().to_owned() },
        }
    }

    fn origin(&self, offset: usize) -> Origin {
        let line = 1 + self.newlines.partition_point(|newline| *newline < offset);
        Origin::File { path: Arc::clone(&self.path), line }
    }

    fn take_table(
        &self,
        prefix: &str,
        table: &DeTable<'_>,
        values: &mut Values,
    ) -> Result<(), ConfigError> {
        for (name, value) in table {
            let origin = self.origin(name.span().start);
            let name = format!("{prefix}{}", name.get_ref());
            let within = format!("{name}.");
            match value.get_ref() {
                DeValue::Table(keys) if name == KEYS_TABLE => self.take_keys("", keys, values)?,
                DeValue::Table(table) if SETTINGS.iter().any(|it| it.name.starts_with(&within)) => {
                    self.take_table(&within, table, values)?;
                }
                _ => {
                    let Some(setting) = SETTINGS.iter().find(|setting| setting.name == name) else {
                        return Err(unknown(name, origin));
                    };
                    values.settings.insert(setting.name, self.given(setting, value)?);
                    if setting.takes == Takes::Many && !value.get_ref().is_array() {
                        values.without_array.insert(setting.name);
                    }
                }
            }
        }
        Ok(())
    }

    /// TOML reads `app.version` as a table `app`, but keys have no tables.
    fn take_keys(
        &self,
        prefix: &str,
        keys: &DeTable<'_>,
        values: &mut Values,
    ) -> Result<(), ConfigError> {
        for (key, value) in keys {
            let key = format!("{prefix}{}", key.get_ref());
            if let DeValue::Table(inner) = value.get_ref()
                && !inner.is_empty()
            {
                self.take_keys(&format!("{key}."), inner, values)?;
                continue;
            }
            let given = self.scalar(&format!("{KEYS_TABLE}.{key}"), value)?;
            if let Some(other) = values.keys.insert(key.clone(), given) {
                let reason = format!("the key {key:?} is set twice; remove one of the lines");
                return Err(ConfigError::BadValue { origin: other.origin, reason });
            }
        }
        Ok(())
    }

    fn given(
        &self,
        setting: &Setting,
        value: &Spanned<DeValue<'_>>,
    ) -> Result<Vec<Given>, ConfigError> {
        match value.get_ref() {
            DeValue::Array(items) if setting.takes == Takes::Many => {
                items.iter().map(|item| self.scalar(setting.name, item)).collect()
            }
            _ => Ok(vec![self.scalar(setting.name, value)?]),
        }
    }

    /// Converts a single value to the text that a flag would have.
    fn scalar(&self, name: &str, value: &Spanned<DeValue<'_>>) -> Result<Given, ConfigError> {
        let origin = self.origin(value.span().start);
        let text = match value.get_ref() {
            DeValue::String(text) => text.to_string(),
            DeValue::Integer(number) => number.to_string(),
            DeValue::Float(number) => number.to_string(),
            DeValue::Boolean(value) => value.to_string(),
            DeValue::Datetime(_) | DeValue::Array(_) | DeValue::Table(_) => {
                return Err(ConfigError::NotAText { origin, name: name.to_owned() });
            }
        };
        Ok(Given { text, origin })
    }
}

/// What a line has brought along from a web page or a word processor, and the remedy.
fn pasting_mistake(line: &str) -> Option<String> {
    if ["```", "~~~"].iter().any(|fence| line.trim_start().starts_with(fence)) {
        return Some("this is a Markdown fence; remove the line".to_owned());
    }
    let mut outside_quotes = line.split(['"', '\'']).step_by(2).flat_map(str::chars);
    outside_quotes.find_map(|letter| {
        let (name, remedy) = match letter {
            '\u{a0}' | '\u{202f}' => ("a no-break space", "type a plain space"),
            '\u{200b}'..='\u{200f}' | '\u{2060}' => ("an invisible character", "remove it"),
            '\u{2018}'..='\u{201f}' => ("typographic quotes", "write \"text\""),
            _ if letter.is_whitespace() && !letter.is_ascii() => {
                ("a special space", "type a plain space")
            }
            _ => return None,
        };
        Some(format!("the line has {name} (U+{:04X}); {remedy}", u32::from(letter)))
    })
}

/// Names the setting or the table that was probably meant.
fn unknown(name: String, origin: Origin) -> ConfigError {
    let settings = SETTINGS.iter().map(|setting| setting.name);
    let own_name = name.rsplit('.').next().unwrap_or_default();
    if own_name.eq_ignore_ascii_case("secret") {
        let reason = format!(
            "the secret itself cannot be in this file; put it into {SECRET_VARIABLE}, or into a \
             file of its own, and set `secret_file` to that file's path"
        );
        return ConfigError::BadValue { origin, reason };
    }

    if let Some(meant) = settings.clone().find(|known| known.rsplit('.').next() == Some(own_name)) {
        let place = meant
            .split_once('.')
            .map_or("above the tables".to_owned(), |(table, _)| format!("below [{table}]"));
        let reason = format!("`{own_name}` is in the wrong place; move it {place}");
        return ConfigError::BadValue { origin, reason };
    }

    let mut candidates: Vec<_> = settings.clone().collect();
    let may_be_table = !name.contains('.');
    if may_be_table {
        candidates.extend(settings.filter_map(|name| Some(name.split_once('.')?.0)));
        candidates.push(KEYS_TABLE);
    }
    let like = most_similar(&name.to_lowercase(), candidates.iter().copied());
    ConfigError::Unknown { origin, like, name }
}
