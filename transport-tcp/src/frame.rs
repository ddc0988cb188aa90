//! Splits messages into frames and reassembles them, without I/O.
//!
//! A frame has a kind (1 byte), the length of its content (2 bytes, big endian, at most 16 KiB),
//! and the content. A *short* message, of up to 16 KiB, is one frame. A *long* message takes
//! several, and the first starts with its total length (4 bytes).
//!
//! Frames of other kinds may come in between, but not another long message. So a short message
//! waits for at most one frame of a long one.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use chitchat_transport::connections::{BULK_FROM, CloseCode, MESSAGE_LIMIT};

/// Maximum length of a frame's content, which is part of the wire format. It bounds how long a
/// short message waits for a long one.
pub(crate) const FRAME_LIMIT: usize = 16 << 10;
const _: () = assert!(FRAME_LIMIT >= BULK_FROM, "a short message is sent as one frame");
/// The size of a frame's header: its kind and length.
pub(crate) const HEADER: usize = 3;
/// Size of the field that gives a long message's total length, in its first frame.
const TOTAL_LEN_SIZE: usize = 4;
/// Maximum length of the reason in a goodbye frame, sent or received, in bytes. Enough for a few
/// sentences, and small enough that a goodbye always fits into one frame.
pub(crate) const REASON_LIMIT: usize = 512;

// The kinds of frames. `PONG` is the highest.
const MESSAGE: u8 = 0;
const BEGIN: u8 = 1;
const CONTINUE: u8 = 2;
pub(crate) const GOODBYE: u8 = 3;
const PING: u8 = 4;
const PONG: u8 = 5;

/// A received frame.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Received {
    /// A whole message.
    Message(Bytes),
    /// A part of a long message that is still incomplete. `first` is true for its first part.
    Part { first: bool },
    /// The peer closes the connection. `reason` is untrusted, and may hold any bytes.
    Goodbye { code: Option<CloseCode>, reason: Bytes },
    /// The peer asks whether this node is still reachable.
    Ping,
    /// The answer to a ping.
    Pong,
}

/// The bytes are not valid frames. The rest of the stream cannot be decoded either.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Malformed {
    #[error("a frame of an unknown kind")]
    UnknownKind,
    #[error("a frame, or a message, that is longer than allowed")]
    TooLong,
    #[error("a frame whose content is not what its kind demands")]
    BadContent,
    #[error("a part of a long message out of its order")]
    OutOfOrder,
}

/// Reassembles frames.
#[derive(Debug, Default)]
pub(crate) struct Decoder {
    /// The received part of a long message, and its total length. The part is always smaller.
    long: Option<(BytesMut, usize)>,
}

impl Decoder {
    /// Removes the first frame from the received bytes, if it is complete.
    pub(crate) fn next(&mut self, input: &mut BytesMut) -> Result<Option<Received>, Malformed> {
        let Some(header) = input.first_chunk::<HEADER>() else {
            // Report errors as early as possible.
            return match input.first() {
                Some(kind) if *kind > PONG => Err(Malformed::UnknownKind),
                _ => Ok(None),
            };
        };

        let [kind, high, low] = *header;
        let len = usize::from(u16::from_be_bytes([high, low]));
        if kind > PONG {
            return Err(Malformed::UnknownKind);
        }
        if len > FRAME_LIMIT {
            return Err(Malformed::TooLong);
        }
        if input.len() < HEADER + len {
            return Ok(None);
        }

        input.advance(HEADER);
        let content = input.split_to(len);
        self.decode(kind, &content).map(Some)
    }

    /// Decodes one frame. Copies the content, because a slice would pin the whole receive buffer.
    fn decode(&mut self, kind: u8, mut content: &[u8]) -> Result<Received, Malformed> {
        match kind {
            MESSAGE => Ok(Received::Message(Bytes::copy_from_slice(content))),
            BEGIN => self.begin_long(content),
            CONTINUE => self.continue_long(content),
            GOODBYE => {
                let code = content.try_get_u8().map_err(|_| Malformed::BadContent)?;
                let code = CloseCode::from_number(u64::from(code));
                let reason = Bytes::copy_from_slice(&content[..content.len().min(REASON_LIMIT)]);
                Ok(Received::Goodbye { code, reason })
            }
            PING | PONG if !content.is_empty() => Err(Malformed::BadContent),
            PING => Ok(Received::Ping),
            PONG => Ok(Received::Pong),
            _ => Err(Malformed::UnknownKind),
        }
    }

    /// Decodes the first frame of a long message.
    fn begin_long(&mut self, mut content: &[u8]) -> Result<Received, Malformed> {
        let total_len = content.try_get_u32().map_err(|_| Malformed::BadContent)?;
        let total_len = usize::try_from(total_len).map_err(|_| Malformed::TooLong)?;

        if self.long.is_some() {
            return Err(Malformed::OutOfOrder);
        }
        if total_len > MESSAGE_LIMIT {
            return Err(Malformed::TooLong);
        }
        if content.is_empty() || total_len <= content.len() {
            return Err(Malformed::BadContent);
        }

        // Allocate memory as bytes arrive, not as they are announced.
        self.long = Some((BytesMut::from(content), total_len));
        Ok(Received::Part { first: true })
    }

    /// Decodes a later frame of a long message.
    fn continue_long(&mut self, content: &[u8]) -> Result<Received, Malformed> {
        let Some((part, total_len)) = &mut self.long else {
            return Err(Malformed::OutOfOrder);
        };
        if content.is_empty() || part.len() + content.len() > *total_len {
            return Err(Malformed::BadContent);
        }

        part.extend_from_slice(content);
        if part.len() < *total_len {
            return Ok(Received::Part { first: false });
        }

        let (message, _) = self.long.take().unwrap_or_default();
        Ok(Received::Message(message.freeze()))
    }

    /// Returns the total length of the long message that is being received, if any.
    pub(crate) fn awaits(&self) -> Option<usize> {
        self.long.as_ref().map(|(_, total_len)| *total_len)
    }
}

/// Writes one frame, whose content is the concatenation of `parts`.
fn put(out: &mut BytesMut, kind: u8, parts: &[&[u8]]) {
    let len: usize = parts.iter().map(|part| part.len()).sum();
    debug_assert!(len <= FRAME_LIMIT);

    out.reserve(HEADER + len);
    out.put_u8(kind);
    // Longer content is never passed to this function.
    out.put_u16(u16::try_from(len).unwrap_or(u16::MAX));
    for part in parts {
        out.put_slice(part);
    }
}

/// Writes a message that fits into one frame.
pub(crate) fn put_message(out: &mut BytesMut, message: &[u8]) {
    put(out, MESSAGE, &[message]);
}

pub(crate) fn put_ping(out: &mut BytesMut) {
    put(out, PING, &[]);
}

pub(crate) fn put_pong(out: &mut BytesMut) {
    put(out, PONG, &[]);
}

/// Writes the last frame of a connection.
pub(crate) fn put_goodbye(out: &mut BytesMut, code: CloseCode, reason: &str) {
    let end = reason.floor_char_boundary(REASON_LIMIT);
    put(out, GOODBYE, &[&[code.number()], &reason.as_bytes()[..end]]);
}

/// The long message that is being sent.
#[derive(Debug)]
pub(crate) struct LongMessage {
    whole: Bytes,
    /// The suffix of `whole` that has not been written yet.
    rest: Bytes,
}

impl LongMessage {
    /// Starts sending `message`, which must be larger than a frame.
    pub(crate) fn new(message: Bytes) -> Self {
        Self { rest: message.clone(), whole: message }
    }

    /// Writes the next frame, and returns whether it was the last one.
    pub(crate) fn put_next(&mut self, out: &mut BytesMut) -> bool {
        let is_first = self.rest.len() == self.whole.len();
        if is_first {
            // Messages are far shorter than 4 GiB, so the length always fits.
            let len = u32::try_from(self.whole.len()).unwrap_or(u32::MAX).to_be_bytes();
            let part = self.rest.split_to((FRAME_LIMIT - TOTAL_LEN_SIZE).min(self.rest.len()));
            put(out, BEGIN, &[&len, &part]);
        } else {
            let part = self.rest.split_to(FRAME_LIMIT.min(self.rest.len()));
            put(out, CONTINUE, &[&part]);
        }
        self.rest.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.whole.len()
    }

    /// Returns the whole message, to send it over another connection.
    pub(crate) fn into_message(self) -> Bytes {
        self.whole
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn all(decoder: &mut Decoder, input: &mut BytesMut) -> Result<Vec<Received>, Malformed> {
        let mut received = Vec::new();
        while let Some(one) = decoder.next(input)? {
            received.push(one);
        }
        Ok(received)
    }

    fn put_any(out: &mut BytesMut, message: &Bytes) {
        if message.len() <= FRAME_LIMIT {
            return put_message(out, message);
        }
        let mut long = LongMessage::new(message.clone());
        while !long.put_next(out) {}
    }

    fn bytes(len: usize) -> Bytes {
        (0..len).map(|index| u8::try_from(index % 251).unwrap()).collect()
    }

    fn malformed(bytes: &[u8]) -> Malformed {
        all(&mut Decoder::default(), &mut BytesMut::from(bytes)).unwrap_err()
    }

    #[test]
    fn messages_of_all_lengths_arrive_whole_and_in_order() {
        let lens = [0, 1, FRAME_LIMIT - 1, FRAME_LIMIT, FRAME_LIMIT + 1, 100_000, MESSAGE_LIMIT];
        let mut stream = BytesMut::new();
        for len in lens {
            put_any(&mut stream, &bytes(len));
        }
        let received = all(&mut Decoder::default(), &mut stream).unwrap();
        let whole: Vec<&Bytes> = received
            .iter()
            .filter_map(|one| match one {
                Received::Message(message) => Some(message),
                _ => None,
            })
            .collect();
        assert_eq!(whole.len(), lens.len());
        assert!(whole.into_iter().zip(lens).all(|(message, len)| *message == bytes(len)));
        assert!(stream.is_empty());
    }

    #[test]
    fn a_short_message_passes_between_the_parts_of_a_long_one() {
        let mut stream = BytesMut::new();
        let mut long = LongMessage::new(bytes(20_000));
        assert!(!long.put_next(&mut stream));
        put_message(&mut stream, b"short");
        put_ping(&mut stream);
        assert!(long.put_next(&mut stream));
        let received = all(&mut Decoder::default(), &mut stream).unwrap();
        let expected = [
            Received::Part { first: true },
            Received::Message(Bytes::from_static(b"short")),
            Received::Ping,
            Received::Message(bytes(20_000)),
        ];
        assert_eq!(received, expected);
    }

    #[test]
    fn what_is_no_frame_is_rejected_before_it_is_waited_for() {
        assert_eq!(malformed(b"GET / HTTP/1.1"), Malformed::UnknownKind);
        assert_eq!(malformed(&[0xff]), Malformed::UnknownKind);
        assert_eq!(malformed(&[MESSAGE, 0x40, 0x01]), Malformed::TooLong);
        assert_eq!(malformed(&[PING, 0, 1, 0]), Malformed::BadContent);
        assert_eq!(malformed(&[GOODBYE, 0, 0]), Malformed::BadContent);
        assert_eq!(malformed(&[CONTINUE, 0, 1, 0]), Malformed::OutOfOrder);
        assert_eq!(malformed(&[BEGIN, 0, 3, 0, 0, 0]), Malformed::BadContent);
        assert_eq!(malformed(&[BEGIN, 0, 5, 0xff, 0xff, 0xff, 0xff, 0]), Malformed::TooLong);
        assert_eq!(malformed(&[BEGIN, 0, 5, 0, 0, 0, 1, 0]), Malformed::BadContent);
        let begin = [BEGIN, 0, 5, 0, 0, 0, 3, 0];
        assert_eq!(malformed(&[begin, begin].concat()), Malformed::OutOfOrder);
        let empty: &[u8] = &[CONTINUE, 0, 0];
        assert_eq!(malformed(&[&begin, empty].concat()), Malformed::BadContent);
        let more_than_announced: &[u8] = &[CONTINUE, 0, 3, 0, 0, 0];
        assert_eq!(malformed(&[&begin, more_than_announced].concat()), Malformed::BadContent);
    }

    #[test]
    fn a_goodbye_carries_its_code_and_as_much_of_its_reason_as_fits() {
        let mut stream = BytesMut::new();
        put_goodbye(&mut stream, CloseCode::Revoked, &"ä".repeat(1_000));
        let received = all(&mut Decoder::default(), &mut stream).unwrap();
        let [Received::Goodbye { code, reason }] = &received[..] else { panic!("{received:?}") };
        assert_eq!(*code, Some(CloseCode::Revoked));
        assert_eq!(std::str::from_utf8(reason).unwrap(), "ä".repeat(256));
    }

    proptest! {
        #[test]
        fn however_the_bytes_are_cut_the_same_messages_come_out(
            lens in prop::collection::vec(0_usize..40_000, 1..6),
            cuts in prop::collection::vec(1_usize..20_000, 1..20),
        ) {
            let messages: Vec<Bytes> = lens.into_iter().map(bytes).collect();
            let mut stream = BytesMut::new();
            for message in &messages {
                put_any(&mut stream, message);
            }
            let (mut decoder, mut input, mut received) =
                (Decoder::default(), BytesMut::new(), Vec::new());
            for cut in cuts.iter().cycle() {
                let piece = stream.split_to((*cut).min(stream.len()));
                input.extend_from_slice(&piece);
                received.extend(all(&mut decoder, &mut input).unwrap());
                if stream.is_empty() {
                    break;
                }
            }
            received.retain(|one| !matches!(one, Received::Part { .. }));
            let expected: Vec<_> = messages.into_iter().map(Received::Message).collect();
            prop_assert_eq!(received, expected);
        }

        #[test]
        fn any_bytes_give_frames_or_an_error_and_hold_no_more_than_came(
            bytes in prop::collection::vec(any::<u8>(), 0..2_000),
        ) {
            let mut decoder = Decoder::default();
            let mut input = BytesMut::from(&bytes[..]);
            let _ = all(&mut decoder, &mut input);
            let held = decoder.long.as_ref().map_or(0, |(part, _)| part.len());
            prop_assert!(held + input.len() <= bytes.len());
        }
    }

    /// A part of `docs/internals/wire-format.md`.
    fn documented(name: &str) -> String {
        // The link in `tests` is for the crate's archive. A clone on Windows has no links.
        let read = |folder| std::fs::read_to_string(format!("{folder}/wire-format.md"));
        let text = read("../docs/internals").or_else(|_| read("tests")).unwrap();
        let (_, part) = text.split_once(&format!("<!-- begin: {name} -->")).unwrap();
        let (part, _) = part.split_once(&format!("<!-- end: {name} -->")).unwrap();
        part.to_owned()
    }

    #[test]
    fn the_document_of_the_wire_format_lists_every_kind_of_frame() {
        let table = documented("TCP frames");
        let rows = table.lines().filter(|line| line.starts_with("| ")).skip(2);
        let kinds: Vec<(u8, String)> = rows
            .map(|row| {
                let cells: Vec<&str> = row.split('|').map(str::trim).collect();
                (cells[1].parse().unwrap(), cells[2].to_owned())
            })
            .collect();
        let expected = [
            (MESSAGE, "message"),
            (BEGIN, "begin"),
            (CONTINUE, "continue"),
            (GOODBYE, "goodbye"),
            (PING, "ping"),
            (PONG, "pong"),
        ];
        assert_eq!(kinds, expected.map(|(kind, name)| (kind, name.to_owned())));
        for limit in ["16,384", "4,194,304", "512"] {
            assert!(table.contains(limit), "{limit}");
        }
        assert_eq!((FRAME_LIMIT, MESSAGE_LIMIT, REASON_LIMIT), (16_384, 4_194_304, 512));
    }

    #[test]
    fn the_document_of_the_wire_format_shows_what_is_sent() {
        let example = documented("TCP example").replace("```", "");
        let documented: Vec<u8> =
            example.split_whitespace().map(|byte| u8::from_str_radix(byte, 16).unwrap()).collect();
        let preface = crate::preface::Preface { node_id: "a".into(), listens_on: 7_280 };
        let mut sent = preface.encode();
        put_message(&mut sent, b"hi");
        put_ping(&mut sent);
        put_goodbye(&mut sent, CloseCode::ShuttingDown, "");
        assert_eq!(documented, sent);
    }
}
