//! Shared secrets as text: base64 or hex, one per line.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};

use super::SharedSecret;
use crate::error::TlsError;
use crate::read::plain_text;

const MIN_BYTES: usize = 32;
/// A rotation needs two. Every node announces a fingerprint for each.
const MAX_SECRETS: usize = 8;

/// A new secret for [`TlsConfig::from_secret`](crate::TlsConfig::from_secret): 32 random bytes in
/// base64.
///
/// # Errors
///
/// If the operating system provides no randomness.
pub fn generate_secret() -> std::io::Result<String> {
    let mut bytes = [0; MIN_BYTES];
    getrandom::fill(&mut bytes)?;
    Ok(STANDARD.encode(bytes))
}

/// Returns at least one secret. Errors name `origin` and the position, never the text.
pub(crate) fn parse(text: &[u8], origin: &str) -> Result<Vec<SharedSecret>, TlsError> {
    let text = plain_text(text);
    let lines = text.lines().filter_map(|line| line.split('#').next());
    let entries = lines.flat_map(|line| line.split(','));
    let entries = entries.map(|entry| entry.trim().trim_matches(['"', '\'']));
    let mut secrets = Vec::new();
    for (entry, position) in entries.filter(|entry| !entry.is_empty()).zip(1..) {
        if position > MAX_SECRETS {
            return Err(TlsError::TooManySecrets { origin: origin.into(), limit: MAX_SECRETS });
        }
        secrets.push(decode(entry).map_err(|reason| TlsError::BadSecret {
            origin: origin.into(),
            position,
            reason,
        })?);
    }
    if secrets.is_empty() {
        return Err(TlsError::Missing {
            what: "secret",
            origin: origin.into(),
            remedy: "create one with `chitchat secret` or `openssl rand -base64 32`",
        });
    }
    Ok(secrets)
}

fn decode(text: &str) -> Result<SharedSecret, &'static str> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    let is_hex = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    let bytes = if is_hex { hex(digits) } else { base64(text) };
    let bytes = bytes.ok_or("is neither base64 nor hex")?;
    if bytes.len() < MIN_BYTES {
        return Err("has fewer than 32 bytes");
    }
    // Randomness cannot be proved. Fewer than one random secret in a billion has these traits.
    let has_one_case = !text.contains(char::is_uppercase) || !text.contains(char::is_lowercase);
    let is_text = bytes.iter().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace());
    let is_repetitive = bytes.iter().collect::<BTreeSet<_>>().len() <= MIN_BYTES / 2;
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
