//! Parses the bytes of a TCP connection as frames.

use bytes::BytesMut;
use chitchat_transport_tcp::__internal::{
    Frame, Frames, read_preface, write_message, write_other, write_preface,
};

use crate::input::Input;
use crate::memory;

/// Maximum number of cuts in a stream.
const MAX_CUTS: usize = 8;
/// A long message is collected in a buffer that doubles in size, then copied once.
const FACTOR: usize = 6;
const SLACK: usize = 1_024;

/// The result of parsing a stream.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    frames: Vec<Frame>,
    /// The remaining bytes after the last frame, or the error.
    left: Result<Vec<u8>, String>,
    awaits: Option<usize>,
}

/// Any bytes must give the same frames, however they are split. Memory must be limited by the
/// received bytes, and frames must survive writing and reading. The same applies to the greeting.
pub fn tcp_framing(data: &[u8]) {
    tcp_framing_with(data, Frames::next);
}

/// Like [`tcp_framing`], with another decoder for the pieces.
pub fn tcp_framing_with(
    data: &[u8],
    next: impl Fn(&mut Frames, &mut BytesMut) -> Result<Option<Frame>, String>,
) {
    let mut input = Input::new(data);
    let cuts = input.below(MAX_CUTS);
    let lens: Vec<usize> = (0..cuts).map(|_| usize::from(input.short())).collect();
    let stream = input.rest();
    preface(stream, &lens);
    // The maximum number of frames, so that their list does not grow.
    let most = 1 + stream.len() / 3;
    let bound = FACTOR * stream.len() + most * size_of::<Frame>() + SLACK;
    let (whole, growth) =
        memory::growth_of(bound, || read(stream, &[], Vec::with_capacity(most), Frames::next));
    assert!(growth <= bound, "{} bytes took {growth}", stream.len());
    let cut = read(stream, &lens, Vec::new(), next);
    assert_eq!(cut, whole, "pieces of {lens:?}");
    let taken: usize = whole.frames.iter().map(content).sum();
    assert!(taken <= stream.len(), "{taken} bytes out of {}", stream.len());
    again(&whole.frames);
}

/// Bytes that a frame returns at once. The content of parts is returned with the last one.
fn content(frame: &Frame) -> usize {
    match frame {
        Frame::Message(message) => message.len(),
        Frame::Goodbye { reason, .. } => reason.len(),
        Frame::Part { .. } | Frame::Ping | Frame::Pong => 0,
    }
}

/// Splits the stream into pieces of these lengths and the rest.
fn pieces<'a>(stream: &'a [u8], lens: &[usize]) -> Vec<&'a [u8]> {
    let mut rest = stream;
    let mut pieces = Vec::new();
    for len in lens {
        let (piece, behind) = rest.split_at((*len).min(rest.len()));
        pieces.push(piece);
        rest = behind;
    }
    pieces.push(rest);
    pieces
}

fn read(
    stream: &[u8],
    lens: &[usize],
    mut frames: Vec<Frame>,
    next: impl Fn(&mut Frames, &mut BytesMut) -> Result<Option<Frame>, String>,
) -> Outcome {
    let (mut decoder, mut buffer) = (Frames::default(), BytesMut::new());
    for piece in pieces(stream, lens) {
        buffer.extend_from_slice(piece);
        loop {
            match next(&mut decoder, &mut buffer) {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                // Bytes after an error do not matter.
                Err(error) => {
                    return Outcome { frames, left: Err(error), awaits: decoder.awaits() };
                }
            }
        }
    }
    Outcome { frames, left: Ok(buffer.to_vec()), awaits: decoder.awaits() }
}

/// Writes the frames, and reads them again.
fn again(frames: &[Frame]) {
    let mut written = BytesMut::new();
    let mut expected = Vec::new();
    for frame in frames {
        let before = written.len();
        match frame {
            Frame::Message(message) => write_message(&mut written, message),
            other => write_other(&mut written, other),
        }
        if written.len() > before {
            expected.push(frame);
        }
    }
    let read = read(&written, &[], Vec::new(), Frames::next);
    assert_eq!(read.left, Ok(Vec::new()));
    let whole: Vec<&Frame> =
        read.frames.iter().filter(|frame| !matches!(frame, Frame::Part { .. })).collect();
    assert_eq!(whole, expected);
}

/// The greeting of both sides.
fn preface(stream: &[u8], lens: &[usize]) {
    let mut buffer = BytesMut::from(stream);
    let whole = read_preface(&mut buffer);
    if let Ok(Some((node_id, port))) = &whole {
        let taken = stream.len() - buffer.len();
        let written = write_preface(node_id, *port);
        assert_eq!(written, stream[..taken], "one preface has one form");
    } else {
        assert_eq!(buffer, stream, "nothing is taken");
    }
    let mut buffer = BytesMut::new();
    let mut in_pieces = Ok(None);
    for piece in pieces(stream, lens) {
        buffer.extend_from_slice(piece);
        if matches!(in_pieces, Ok(None)) {
            in_pieces = read_preface(&mut buffer);
        }
    }
    assert_eq!(in_pieces, whole);
}
