//! Generates and parses shared secrets: base64 or hex, separated by line breaks or commas.
//!
//! Parsing also detects common mistakes, such as a password, or a secret that an encoder has
//! wrapped over several lines.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};

use super::{SharedSecret, words};
use crate::error::TlsError;
use crate::read::plain_text;

/// Minimum length of a secret: that of the Ed25519 keys that are derived from it. Anyone who
/// connects can test guesses offline, so a short secret would be the weakest link.
const MIN_BYTES: usize = 32;
/// The maximum number of secrets. A rotation needs two, so this leaves room to spare.
///
/// Every node announces a fingerprint for each, so a long list would enlarge every node's state.
const MAX_SECRETS: usize = 8;
/// Where `xxd -p`, `openssl` and `base64` break their lines.
const WRAP_WIDTHS: [usize; 3] = [60, 64, 76];

const WRAPPED: &str = "is wrapped over several lines, and each line counts as a secret";
const RAW: &str = "is raw bytes, not text";
const ENCODED_TWICE: &str = "is encoded twice";

/// Returns the advice for a secret that was rejected for this reason.
pub(crate) fn remedy(reason: &str) -> &'static str {
    match reason {
        WRAPPED => "join the lines, for example with `tr -d '\\n'`",
        RAW => {
            "encode it in base64. Kubernetes decodes what is under `data:`, so put the secret under \
             `stringData:`"
        }
        ENCODED_TWICE => "decode it once, for example with `base64 -d`",
        _ => {
            "create one with `chitchat secret` or `openssl rand -base64 32`. A password is not \
             safe: anyone who connects gets a certificate, and can test guesses against it offline"
        }
    }
}

/// The valid secrets in a text, and warnings about suspicious ones.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ParsedSecrets {
    pub(crate) secrets: Vec<SharedSecret>,
    pub(crate) warnings: Vec<String>,
}

/// Generates a secret for [`TlsConfig::from_secret`](crate::TlsConfig::from_secret).
///
/// The secret is 32 random bytes in base64.
///
/// # Errors
///
/// Fails if the operating system provides no randomness.
pub fn generate_secret() -> std::io::Result<String> {
    let mut bytes = [0; MIN_BYTES];
    getrandom::fill(&mut bytes)?;
    Ok(STANDARD.encode(bytes))
}

/// Parses at least one secret. Errors name `origin` and the secret's position, never its text.
pub(crate) fn parse(bytes: &[u8], origin: &str) -> Result<ParsedSecrets, TlsError> {
    let text = plain_text(bytes);
    let entries: Vec<&str> = split_entries(&text).take(MAX_SECRETS + 1).collect();
    let bad = |position, reason| TlsError::BadSecret { origin: origin.into(), position, reason };

    let mut parsed = ParsedSecrets::default();
    for (index, entry) in entries.iter().enumerate() {
        if index == MAX_SECRETS {
            return Err(TlsError::TooManySecrets { origin: origin.into(), limit: MAX_SECRETS });
        }

        // Messages count from 1, so `index` is the position of the previous entry.
        let position = index + 1;
        let continues_previous = index > 0 && is_wrapped(&entries[index - 1..=index]);
        match decode(entry) {
            Ok(secret) => parsed.secrets.push(secret),
            Err(_) if is_raw(bytes) => return Err(bad(1, RAW)),
            Err(_) if continues_previous => return Err(bad(index, WRAPPED)),
            Err(_) if is_wrapped(&entries[index..]) => return Err(bad(position, WRAPPED)),
            Err(reason) => return Err(bad(position, reason)),
        }

        // A complete secret in hex has 64 characters, just like a wrapped line from openssl.
        if continues_previous && !is_hex(entries[index - 1]) {
            parsed.warnings.push(format!(
                "shared secrets {index} and {position} may be one that is wrapped over several \
                 lines, but each line counts as a secret; keep the lines the same on all nodes"
            ));
        }
        if !is_hex(entry) && words::are_likely(entry) {
            parsed.warnings.push(format!(
                "shared secret {position} looks like words, which can be guessed offline; replace \
                 it with one from `chitchat secret`"
            ));
        }
    }

    match parsed.secrets[..] {
        [] if is_raw(bytes) => Err(bad(1, RAW)),
        [] => Err(TlsError::Missing {
            what: "secret",
            origin: origin.into(),
            remedy: "create one with `chitchat secret` or `openssl rand -base64 32`",
        }),
        _ => Ok(parsed),
    }
}

/// Splits a text into undecoded secrets, without comments, quotes and surrounding whitespace.
fn split_entries(text: &str) -> impl Iterator<Item = &str> {
    text.lines()
        .filter_map(|line| line.split('#').next())
        .flat_map(|line| line.split(','))
        .map(|entry| entry.trim().trim_matches(['"', '\'']))
        .filter(|entry| !entry.is_empty())
}

/// Returns whether the entries start with one secret that an encoder has wrapped.
fn is_wrapped(entries: &[&str]) -> bool {
    // A shell may have turned the line break into a space.
    let mut lines = entries.iter().flat_map(|entry| entry.split_whitespace());
    let Some(first) = lines.next() else { return false };
    let Some(second) = lines.next() else { return false };
    if !WRAP_WIDTHS.contains(&first.len()) || second.len() > first.len() {
        return false;
    }

    let joined = [first, second].concat();
    is_hex(first) == is_hex(&joined) && decode(&joined).is_ok()
}

/// Returns whether the bytes are binary: over an eighth are not text in UTF-8 or UTF-16.
///
/// Random bytes reach about half, while text with a few stray bytes stays below the threshold.
fn is_raw(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let is_binary = |letter: &char| {
        *letter == char::REPLACEMENT_CHARACTER
            || letter.is_control() && !letter.is_whitespace() && *letter != '\0'
    };
    text.chars().filter(is_binary).count() * 8 > text.chars().count().max(MIN_BYTES)
}

fn is_hex(text: &str) -> bool {
    text.strip_prefix("0x").unwrap_or(text).bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Decodes one secret, and rejects it if it is too short or clearly not random.
fn decode(text: &str) -> Result<SharedSecret, &'static str> {
    let is_hex = is_hex(text);
    let bytes = if is_hex { hex(text.strip_prefix("0x").unwrap_or(text)) } else { base64(text) };
    let bytes = bytes.ok_or("is neither base64 nor hex")?;
    if bytes.len() < MIN_BYTES {
        return Err("has fewer than 32 bytes");
    }

    // Randomness cannot be proved. Fewer than one random secret in a billion has these traits.
    let has_one_case = !text.contains(char::is_uppercase) || !text.contains(char::is_lowercase);
    let is_text = bytes.iter().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace());
    let is_repetitive = bytes.iter().collect::<BTreeSet<_>>().len() <= MIN_BYTES / 2;

    if is_text && str::from_utf8(&bytes).is_ok_and(|inner| decode(inner.trim()).is_ok()) {
        return Err(ENCODED_TWICE);
    }
    if (has_one_case && !is_hex) || is_text || is_repetitive {
        return Err("is text or a pattern, not random bytes");
    }
    Ok(SharedSecret(bytes))
}

fn hex(digits: &str) -> Option<Vec<u8>> {
    let starts = (0..digits.len()).step_by(2);
    starts.map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok()).collect()
}

fn base64(text: &str) -> Option<Vec<u8>> {
    let text = text.trim_end_matches('=');
    STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text)).ok()
}
