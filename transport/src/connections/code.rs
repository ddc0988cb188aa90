//! Close codes of connections. They are part of the wire format, so numbers must not change.

use std::fmt;

/// Maximum length of a peer's reason in a log line, in characters. Enough for a sentence or two,
/// but not for a peer to fill the log with text of its choice.
#[cfg(feature = "tls")]
const MAX_REASON_LEN: usize = 200;

/// The reason for closing a connection, which is sent to the peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
#[allow(clippy::exhaustive_enums, reason = "the transports of this workspace know them all")]
pub enum CloseCode {
    /// No reason; or another address of the same dial was faster.
    None = 0,
    /// An orderly close, for example after a certificate rotation.
    Normal = 1,
    /// Another connection to the same node is in use.
    Duplicate = 2,
    /// The connection was idle.
    Idle = 3,
    /// The certificate names another cluster.
    WrongCluster = 4,
    /// The certificate names another node than the one that was dialled.
    WrongNode = 5,
    /// The certificate names no node, or its name cannot be read.
    BadSan = 6,
    /// The certificate is revoked.
    Revoked = 7,
    /// The certificate has expired, or is not valid yet.
    Expired = 8,
    /// The certificate is not trusted for another reason.
    Untrusted = 9,
    /// There are too many connections or handshakes.
    Overloaded = 10,
    /// The node is shutting down.
    ShuttingDown = 11,
    /// There was no reply for too long.
    Unanswered = 12,
}

const ALL: [CloseCode; 13] = [
    CloseCode::None,
    CloseCode::Normal,
    CloseCode::Duplicate,
    CloseCode::Idle,
    CloseCode::WrongCluster,
    CloseCode::WrongNode,
    CloseCode::BadSan,
    CloseCode::Revoked,
    CloseCode::Expired,
    CloseCode::Untrusted,
    CloseCode::Overloaded,
    CloseCode::ShuttingDown,
    CloseCode::Unanswered,
];

impl CloseCode {
    /// Returns the number on the wire.
    #[must_use]
    pub fn number(self) -> u8 {
        self as u8
    }

    /// Returns the code with this number, if it exists.
    #[must_use]
    pub fn from_number(number: u64) -> Option<CloseCode> {
        ALL.into_iter().find(|known| u64::from(known.number()) == number)
    }

    /// Returns the code for a rejected identity.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn of(error: &chitchat_tls::IdentityError) -> CloseCode {
        use chitchat_tls::IdentityError;

        match error {
            IdentityError::WrongCluster { .. } => CloseCode::WrongCluster,
            IdentityError::WrongNode { .. } => CloseCode::WrongNode,
            IdentityError::BadSan { .. }
            | IdentityError::NoSan { .. }
            | IdentityError::SeveralSans { .. } => CloseCode::BadSan,
            IdentityError::Revoked { .. } => CloseCode::Revoked,
            IdentityError::Expired { .. } | IdentityError::NotYetValid { .. } => CloseCode::Expired,
            _ => CloseCode::Untrusted,
        }
    }

    /// Formats the code with the peer's reason, truncated and escaped.
    ///
    /// Without the feature `tls`, the reason is omitted.
    #[must_use]
    #[cfg_attr(not(feature = "tls"), allow(unused_variables))]
    pub(crate) fn with_reason(self, reason: &[u8]) -> std::sync::Arc<str> {
        #[cfg(feature = "tls")]
        if !reason.is_empty() {
            let reason = chitchat_tls::escape_untrusted(reason, MAX_REASON_LEN);
            return format!("{self}: {reason}").into();
        }
        self.to_string().into()
    }

    /// Returns whether the peer rejects this node, and will do so again until something changes.
    #[must_use]
    pub fn is_rejection(self) -> bool {
        matches!(
            self,
            CloseCode::WrongCluster
                | CloseCode::WrongNode
                | CloseCode::BadSan
                | CloseCode::Revoked
                | CloseCode::Expired
                | CloseCode::Untrusted
                | CloseCode::Overloaded
        )
    }
}

/// Describes the TLS alert with which a peer rejected this node (RFC 8446, section 6.2).
#[cfg(feature = "tls")]
#[must_use]
pub fn alert_in_words(alert: u8) -> std::sync::Arc<str> {
    let cause = match alert {
        42 | 43 | 46 => "it cannot use this node's certificate",
        44 => "this node's certificate is revoked",
        45 => "this node's certificate has expired, or is not valid yet, by its clock",
        48 => "it does not trust the CA of this node's certificate, or has another secret",
        51 => {
            "it cannot verify a signature in this node's certificate chain; if the CA has a new \
             key, trust both CAs on all nodes"
        }
        70 | 120 => "it speaks another protocol",
        116 => "it requires a certificate",
        _ => "the TLS handshake failed",
    };
    format!("{cause} (TLS alert {alert})").into()
}

/// Returns whether a peer's reason is the alert `no_application_protocol` (RFC 7301, section 3.2).
#[cfg(feature = "tls")]
pub(crate) fn is_unknown_protocol(reason: &str) -> bool {
    *reason == *alert_in_words(120)
}

impl fmt::Display for CloseCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            CloseCode::None => "no reason",
            CloseCode::Normal => "closed normally",
            CloseCode::Duplicate => "duplicate connection",
            CloseCode::Idle => "idle",
            CloseCode::WrongCluster => "wrong cluster",
            CloseCode::WrongNode => "wrong node",
            CloseCode::BadSan => "certificate names no node",
            CloseCode::Revoked => "certificate revoked",
            CloseCode::Expired => "certificate expired or not valid yet",
            CloseCode::Untrusted => "certificate not trusted",
            CloseCode::Overloaded => "overloaded",
            CloseCode::ShuttingDown => "shutting down",
            CloseCode::Unanswered => "no response",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_distinct_and_come_back() {
        for (number, code) in ALL.into_iter().enumerate() {
            assert_eq!(usize::from(code.number()), number);
            assert_eq!(CloseCode::from_number(number as u64), Some(code));
        }
        assert_eq!(CloseCode::from_number(99), None);
    }

    #[test]
    fn the_document_of_the_wire_format_lists_every_close_code() {
        // The link in `tests` is for the crate's archive. A clone on Windows has no links.
        let read = |folder| std::fs::read_to_string(format!("{folder}/wire-format.md"));
        let text = read("../docs/internals").or_else(|_| read("tests")).unwrap();
        let table = text.split("<!-- begin: close codes -->").nth(1).unwrap();
        let table = table.split("<!-- end: close codes -->").next().unwrap();
        let rows = table.lines().filter_map(|row| row.strip_prefix("| ")?.split(' ').next());
        let listed: Vec<u8> = rows.filter_map(|number| number.parse().ok()).collect();
        assert_eq!(listed, ALL.map(CloseCode::number));
    }
}
