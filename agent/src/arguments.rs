//! Rules for the arguments of all commands.

use clap::error::{ContextKind, ErrorKind};
use clap::{ArgMatches, Command};

use crate::output;

pub(crate) const MONTHS: &str = "is in months; write `m` for minutes, or `months` if you mean them";

/// The maximum size of one name in a path, and that of a whole path on macOS, in bytes.
const MAX_NAME_LEN: usize = 255;
const MAX_PATH_LEN: usize = 1_024;
/// The size of the smallest private key in base64, which is one for Ed25519.
const MIN_KEY_LEN: usize = 64;

/// Whether a text that should be a path is probably the content of a file with a private key.
pub(crate) fn looks_like_key(text: &str) -> bool {
    let is_pem = text.contains("PRIVATE KEY") || text.contains('\n');
    let is_too_long =
        text.len() > MAX_PATH_LEN || text.split('/').any(|name| name.len() > MAX_NAME_LEN);
    is_pem || is_too_long || is_encoded_key(text.trim_matches([' ', '"', '\'']))
}

/// Base64 has slashes, so a key can be a valid path. But PEM and DER begin with fixed bytes.
fn is_encoded_key(text: &str) -> bool {
    let is_in_base64 = |letter: char| letter.is_ascii_alphanumeric() || "+/-_= ".contains(letter);
    let is_der = text.starts_with('M') && text.chars().all(is_in_base64);
    let is_pem = text.contains("LS0tLS1CRUdJT");
    let is_hex = text.chars().all(|letter| letter.is_ascii_hexdigit());
    text.len() >= MIN_KEY_LEN && (is_der || is_pem || is_hex)
}

/// Replaces an error that would repeat a private key. Clap reads one in PEM as an unknown flag.
pub(crate) fn without_pasted_key(error: clap::Error) -> clap::Error {
    let argument = error.get(ContextKind::InvalidArg).map(ToString::to_string);
    if error.kind() != ErrorKind::UnknownArgument || !argument.is_some_and(|it| looks_like_key(&it))
    {
        return error;
    }

    let text = "an unexpected argument looks like a secret; for a key, save it in a file, and \
                specify that file's path";
    clap::Error::raw(ErrorKind::UnknownArgument, text)
}

/// No flag is a digit, so negative numbers can be values everywhere.
pub(crate) fn with_negative_numbers(command: Command) -> Command {
    command.mut_subcommands(with_negative_numbers).mut_args(|arg| {
        let takes_values = arg.get_action().takes_values();
        arg.allow_negative_numbers(takes_values)
    })
}

/// Whether a duration has the unit `M`, which is easily mistaken for minutes.
pub(crate) fn has_months(duration: &str) -> bool {
    duration.split(|letter: char| !letter.is_alphabetic()).any(|unit| unit == "M")
}

/// Warns about flags whose duration [has months](has_months).
pub(crate) fn warn_about_months(command: &Command, matches: &ArgMatches) {
    // The agent logs the warnings about its settings, whatever their origin.
    if command.get_name() == "agent" {
        return;
    }

    for arg in command.get_arguments() {
        let is_duration = arg.get_value_names().is_some_and(|names| names == ["TIME"]);
        let Some(flag) = arg.get_long().filter(|_| is_duration) else { continue };

        let texts = matches.get_raw(arg.get_id().as_str()).into_iter().flatten();
        for text in texts.filter(|text| text.to_str().is_some_and(has_months)) {
            output::notice(&format!("warning: --{flag}: {text:?} {MONTHS}"));
        }
    }

    if let Some((name, matches)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand(name)
    {
        warn_about_months(subcommand, matches);
    }
}
