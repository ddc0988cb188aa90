//! Remedies that apply to a test cluster, but not to a real one.

use chitchat_protocol::{SizeSetting, WriteError};

use crate::system::clock::is_virtual_time;
use crate::types::error::Error;

/// The largest message over UDP, whose limits a test cluster has by default.
const MAX_DATAGRAM_LEN: usize = 65_507;

/// Returns what to append to the message of an error, which is nothing outside of a test.
pub(crate) fn advice_on(error: &Error) -> &'static str {
    let exceeds_datagram = matches!(
        error,
        Error::Rejected(WriteError::ValueTooLong {
            setting: SizeSetting::Message(..=MAX_DATAGRAM_LEN),
            ..
        })
    );

    if exceeds_datagram && is_virtual_time() {
        ". A test cluster has the limits of UDP by default; for those of QUIC and TCP, build it \
         with `.transport(|_, transport| transport.with_connections())`"
    } else {
        ""
    }
}
