//! Translates quinn's errors into those of `chitchat_transport::connections`.

use chitchat_tls::IdentityError;
use chitchat_transport::__internal::{RejectionSlot, alert_in_words};
use chitchat_transport::UnreachableReason;
use chitchat_transport::connections::{ConnectError, End};
use quinn::{ConnectionError, Side, TransportErrorCode};

use crate::code::from_varint;

/// The TLS alert for a peer without a certificate (RFC 8446, section 6).
const CERTIFICATE_REQUIRED: u8 = 116;

/// Classifies the error with which a connection closed.
///
/// `confirmed` is true if the peer had accepted this node, and `dialled` if this node opened the
/// connection.
pub(crate) fn end_of(error: &ConnectionError, confirmed: bool, dialled: bool) -> End {
    match error {
        // The part of this transport that closed it has already reported the reason.
        ConnectionError::LocallyClosed => End::Orderly,
        ConnectionError::TimedOut if confirmed => End::Orderly,
        ConnectionError::TimedOut => End::Lost("timed out"),
        ConnectionError::ApplicationClosed(close) => match from_varint(close.error_code) {
            None => End::Lost("closed with an unknown code"),
            code => End::closed_by_peer(code, &close.reason, dialled),
        },
        ConnectionError::ConnectionClosed(close) => {
            // A TLS alert, which is the peer's verdict on this node's certificate (RFC 9001,
            // section 4.8).
            let alert = u64::from(close.error_code).checked_sub(0x100);
            match alert.and_then(|alert| u8::try_from(alert).ok()) {
                Some(alert) => End::RejectedByPeer(alert_in_words(alert)),
                None => End::Lost("aborted by the peer"),
            }
        }
        ConnectionError::Reset => End::Lost("reset by the peer"),
        ConnectionError::VersionMismatch => {
            End::RejectedByPeer("it speaks no common version of QUIC".into())
        }
        ConnectionError::TransportError(_) => End::Lost("transport error"),
        ConnectionError::CidsExhausted => End::Lost("connection ids exhausted"),
    }
}

/// Classifies the error of a handshake in which this node had the role `side`.
///
/// If our verifier rejected the peer's certificate, `rejection` has the reason.
pub(crate) fn handshake_failed(
    error: &ConnectionError,
    rejection: &RejectionSlot,
    side: Side,
) -> ConnectError {
    if let Some(error) = rejection.take() {
        return ConnectError::Identity(error);
    }

    let required = TransportErrorCode::crypto(CERTIFICATE_REQUIRED);
    if matches!(error, ConnectionError::TransportError(error) if error.code == required) {
        // rustls calls no verifier if there is no certificate, so `rejection` is empty.
        return ConnectError::Identity(IdentityError::NoCertificate);
    }

    let refused = TransportErrorCode::CONNECTION_REFUSED;
    if matches!(error, ConnectionError::ConnectionClosed(close) if close.error_code == refused) {
        return ConnectError::Unreachable(UnreachableReason::Busy);
    }

    match end_of(error, false, side.is_client()) {
        End::RejectedByPeer(reason) => ConnectError::RejectedByPeer(reason),
        End::Orderly => ConnectError::Gone,
        End::Lost("timed out") => ConnectError::Unreachable(UnreachableReason::TimedOut),
        _ => ConnectError::Unreachable(UnreachableReason::Other(error.to_string().into())),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use chitchat_transport::connections::CloseCode;
    use quinn::{ApplicationClose, VarInt};

    use super::*;

    #[test]
    fn an_end_that_was_wanted_is_no_failure_and_no_rejection() {
        let closed = |code: u32| {
            let close = ApplicationClose { error_code: VarInt::from_u32(code), reason: "".into() };
            end_of(&ConnectionError::ApplicationClosed(close), false, true)
        };
        for code in [CloseCode::None, CloseCode::Idle, CloseCode::ShuttingDown] {
            assert_eq!(closed(code as u32), End::Orderly);
        }
        assert_matches!(closed(CloseCode::Revoked as u32), End::RejectedByPeer(_));
        assert_eq!(closed(99), End::Lost("closed with an unknown code"));
        assert_eq!(end_of(&ConnectionError::TimedOut, true, true), End::Orderly);
        assert_eq!(end_of(&ConnectionError::Reset, true, true), End::Lost("reset by the peer"));
    }
}
