//! Reads settings as people type them, in the same way for the file, variables and flags.
//!
//! What has only one meaning is put into its clean form. What is valid but probably not meant stays
//! as it is and gets a warning, because a running cluster may depend on it.

use super::parse::{own_with_port, seed, split_addresses, with_port};
use super::settings::{Given, Origin, SETTINGS, Setting, Takes, Values};

/// Splits lists, and adds default ports.
pub(super) fn normalise(values: &mut Values) {
    for setting in SETTINGS.iter().filter(|setting| setting.takes == Takes::Many) {
        let Some(list) = values.settings.get_mut(setting.name) else { continue };
        for given in std::mem::take(list) {
            let items = items(setting, &given).into_iter();
            list.extend(items.map(|text| Given { text, origin: given.origin.clone() }));
        }
    }
}

fn items(setting: &Setting, Given { text, origin }: &Given) -> Vec<String> {
    let parts = match origin {
        Origin::File { .. } => vec![text.clone()],
        _ => split_list(text),
    };
    let addresses = parts.iter().flat_map(|part| split_addresses(part));
    match setting.name {
        "seeds" => addresses.map(with_port).collect(),
        "listen" | "advertise" => addresses.map(own_with_port).collect(),
        "admin.http_hosts" => addresses.map(str::to_owned).collect(),
        _ => parts.clone(),
    }
}

/// The items of a list in a flag or a variable: with commas between them, or as a JSON array, which
/// is how templates print a list. Those in Python use single quotes.
pub(super) fn split_list(text: &str) -> Vec<String> {
    let array = serde_json::from_str(text);
    array.or_else(|_| serde_json::from_str(&text.replace('\'', "\""))).unwrap_or_else(|_| {
        text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
    })
}

pub(super) fn warnings(values: &Values) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, list) in &values.settings {
        for Given { text, origin } in list {
            let doubt = doubt_about(name, text);
            warnings.extend(doubt.map(|doubt| format!("{origin}: {text:?} {doubt}")));
        }
    }
    for (key, Given { origin, .. }) in &values.keys {
        let is_setting = SETTINGS.iter().any(|setting| setting.name == key);
        if is_setting && !values.is_set(key) && matches!(origin, Origin::File { .. }) {
            warnings.push(format!(
                "{origin}: below [keys], `{key}` is a key of this node; if you mean the setting, \
                 move it above the tables"
            ));
        } else if has_invisible_parts(key) {
            warnings.push(format!("{origin}: the key {key:?} {INVISIBLE}"));
        }
    }
    warnings
}

const INVISIBLE: &str = "has spaces or invisible characters, which count; remove them";

fn has_invisible_parts(text: &str) -> bool {
    text != text.trim()
        || text.contains(char::is_control)
        || text.contains(['\u{200b}', '\u{feff}'])
}

/// Whether it has a variable in the notation of shells, Kubernetes or templates.
fn has_variable(text: &str) -> bool {
    let begins_name = |letter: char| letter.is_ascii_alphabetic() || "{(_".contains(letter);
    text.contains("{{") || text.split('$').skip(1).any(|rest| rest.starts_with(begins_name))
}

fn doubt_about(setting: &str, text: &str) -> Option<&'static str> {
    let is_quoted =
        ['"', '\''].iter().any(|quote| text.starts_with(*quote) && text.ends_with(*quote));
    let has_star = text.trim_start_matches("*.").contains('*');
    Some(match setting {
        _ if has_variable(text) => "has a variable that nothing has expanded; write its value",
        _ if is_quoted => "includes its quotes; remove them",
        // The error about an invalid seed already says what to write.
        "seeds" if seed(text).is_err() => return None,
        "seeds" if text.contains(['"', '\'', ';', '/']) => "is no host name; write HOST:PORT",
        "admin.show" if text.contains('*') => {
            "is the name of one key, not a pattern; list each key"
        }
        "admin.http_hosts" if has_star || text.contains('/') => {
            "matches no host; write a name without scheme and path, or *.example.org"
        }
        "cluster" | "node" | "state_dir" | "admin.socket" | "admin.show"
            if has_invisible_parts(text) =>
        {
            INVISIBLE
        }
        _ => return None,
    })
}
