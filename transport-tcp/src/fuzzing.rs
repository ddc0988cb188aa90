//! Internals for the fuzz targets of this repository. Not part of the API: it may change with any
//! release.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::frame::{
    Decoder, FRAME_LIMIT, LongMessage, Received, put_goodbye, put_message, put_ping, put_pong,
};
use crate::preface::Preface;

/// A received frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// A whole message.
    Message(Bytes),
    /// A part of a long message.
    Part {
        /// Whether it is the first part.
        first: bool,
    },
    /// The peer closes.
    Goodbye {
        /// The close code, if it is known.
        code: Option<u8>,
        /// The peer's explanation.
        reason: Bytes,
    },
    /// The peer asks whether this node is still reachable.
    Ping,
    /// The answer to a ping.
    Pong,
}

/// Decodes frames.
#[derive(Debug, Default)]
pub struct Frames(Decoder);

impl Frames {
    /// Removes the next frame from `input`, if it is complete.
    ///
    /// # Errors
    ///
    /// Returns the reason why the bytes are not valid frames.
    pub fn next(&mut self, input: &mut BytesMut) -> Result<Option<Frame>, String> {
        let received = self.0.next(input).map_err(|malformed| malformed.to_string())?;
        Ok(received.map(|received| match received {
            Received::Message(message) => Frame::Message(message),
            Received::Part { first } => Frame::Part { first },
            Received::Goodbye { code, reason } => {
                Frame::Goodbye { code: code.map(|code| code.number()), reason }
            }
            Received::Ping => Frame::Ping,
            Received::Pong => Frame::Pong,
        }))
    }

    /// Returns the total length of the long message that is being received, if any.
    pub fn awaits(&self) -> Option<usize> {
        self.0.awaits()
    }
}

/// Writes a message in as many frames as needed.
pub fn write_message(out: &mut BytesMut, message: &Bytes) {
    if message.len() <= FRAME_LIMIT {
        return put_message(out, message);
    }
    let mut long = LongMessage::new(message.clone());
    while !long.put_next(out) {}
}

/// Writes a frame that is not a message. Writes nothing for unknown close codes and for parts.
pub fn write_other(out: &mut BytesMut, frame: &Frame) {
    use chitchat_transport::connections::CloseCode;
    match frame {
        Frame::Ping => put_ping(out),
        Frame::Pong => put_pong(out),
        Frame::Goodbye { code: Some(code), reason } => {
            let code = CloseCode::from_number(u64::from(*code));
            if let (Some(code), Ok(reason)) = (code, std::str::from_utf8(reason)) {
                put_goodbye(out, code, reason);
            }
        }
        Frame::Goodbye { code: None, .. } | Frame::Message(_) | Frame::Part { .. } => {}
    }
}

/// Removes a preface from `input` if it is complete, and returns its node id and port.
///
/// # Errors
///
/// Fails if the bytes are not a preface.
pub fn read_preface(input: &mut BytesMut) -> Result<Option<(Arc<str>, u16)>, String> {
    let preface = Preface::decode(input).map_err(|error| error.to_string())?;
    Ok(preface.map(|preface| (preface.node_id, preface.listens_on)))
}

/// Returns the preface of a node.
pub fn write_preface(node_id: &str, listens_on: u16) -> BytesMut {
    Preface { node_id: node_id.into(), listens_on }.encode()
}
