//! Messages that each violate one rule.

use chitchat_protocol::message::{Content, Gossip, Message};
use chitchat_protocol::wire::{EncodeOptions, encode_unsupported};

use super::samples;

const BODY: usize = 31;

fn plain(message: &Message<'_>) -> Vec<u8> {
    message.encode_with(&EncodeOptions::plain())
}

/// Replaces `old`, which must occur exactly once.
fn with(bytes: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let found: Vec<usize> =
        (BODY..bytes.len()).filter(|at| bytes[*at..].starts_with(old)).collect();
    let [at] = found[..] else { panic!("{old:02x?} is there {} times", found.len()) };
    [&bytes[..at], new, &bytes[at + old.len()..]].concat()
}

/// Replaces the byte at `index`.
fn at(bytes: &[u8], index: usize, byte: u8) -> Vec<u8> {
    let mut changed = bytes.to_vec();
    changed[index] = byte;
    changed
}

/// Creates a compressed body.
fn compressed(declared: &[u8], block: &[u8]) -> Vec<u8> {
    let request = plain(&samples::request());
    [&at(&request, 4, 1)[..BODY], declared, block].concat()
}

pub(super) fn all() -> Vec<(&'static str, Vec<u8>)> {
    let request = plain(&samples::request());
    let gossip = Gossip { give: vec![samples::delta()], ..Gossip::default() };
    let push = plain(&Message { content: Content::Gossip(gossip), ..samples::request() });
    let unsupported = encode_unsupported(1, 2);
    let too_high = [0x81, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x40];
    let sender = [&[6][..], b"node-1"].concat();
    let long_id = [&[0x80, 2][..], &[b'a'; 256]].concat();
    // 64 literals and nothing else.
    let block = [&[0xF0, 49][..], &[0; 64]].concat();
    vec![
        ("nothing at all", Vec::new()),
        ("text", b"GET / HTTP/1.1\r\n\r\n".to_vec()),
        ("cut within the envelope", request[..30].to_vec()),
        ("an envelope and nothing behind it", request[..BODY].to_vec()),
        ("a byte too many", [&request[..], &[3, 0]].concat()),
        ("an unknown annex", [&request[..], &[0]].concat()),
        ("an earlier wire version", at(&at(&request, 2, 1), 5, 1)),
        ("an unknown wire version", at(&at(&request, 2, 9), 6, 9)),
        ("a version outside the range of its sender", at(&request, 5, 3)),
        ("an unknown kind", at(&request, 3, 3)),
        ("an unknown flag in the envelope", at(&request, 4, 2)),
        ("an unsupported response with a body", [&unsupported[..], &[0]].concat()),
        (
            "compressed: 2^40 bytes are declared",
            compressed(&[0x80, 0x80, 0x80, 0x80, 0x80, 0x20], &[0]),
        ),
        ("compressed: longer than declared", compressed(&[63], &block)),
        ("compressed: shorter than declared", compressed(&[65], &block)),
        ("an unknown flag in the header", at(&request, BODY, 0x20)),
        ("a proof without a report", at(&request, BODY, 8)),
        ("a position without a member set", {
            let header = [&[16, 0xF4, 3, 2][..], &push[55..]].concat();
            [&push[..BODY], &header].concat()
        }),
        ("an interval of 0", with(&request, &[0xF4, 3, 6], &[0, 6])),
        ("a sender without an id", with(&request, &sender, &[0])),
        ("a sender id of 256 bytes", with(&request, &sender, &long_id)),
        ("a sender id that is not UTF-8", with(&request, b"node-1", b"node-\xFF")),
        ("a version above 2^62", with(&request, &[0xAC, 2], &too_high)),
        ("a number of eleven bytes", with(&request, &[0xAC, 2], &[0x80; 11])),
        (
            "an unknown flag of gossip",
            with(&request, &[0x30, 0x80, 0x80, 4], &[0xB0, 0x80, 0x80, 4]),
        ),
        ("it wants nothing, and says so", with(&request, &[0x30, 0x80, 0x80, 4], &[0x30, 0])),
        ("an unknown scope", with(&request, &[4, 0, 0x10, 0x32], &[4, 6, 0x10, 0x32])),
        ("2^32 - 1 members, and cells for three", {
            with(&request, &[0xFE, 0, 3], &[0xFE, 0, 0xFF, 0xFF, 0xFF, 0xFF, 0x0F])
        }),
        ("bits that are set after the last cell", {
            // 7, 11 and 4 bits take 22 of 24.
            with(&request, &[0x23, 0x87, 0x3C], &[0x23, 0x87, 0x7C])
        }),
        (
            "the version of the fourth of three",
            with(&request, &[0xEF, 0xBE, 1, 1], &[0xEF, 0xBE, 1, 3]),
        ),
        ("no deltas, and a flag for them", with(&push, &[0x40, 1, 6], &[0x40, 0, 6])),
        (
            "2^32 deltas, and one there",
            with(&push, &[0x40, 1, 6], &[0x40, 0x80, 0x80, 0x80, 0x80, 0x10, 6]),
        ),
        ("an empty key", with(&push, b"\x04role", &[0])),
        (
            "an entry with the version of the one before",
            with(&push, b"\x01\x07split:7", b"\x00\x07split:7"),
        ),
        ("an unknown operation", with(&push, b"split:7\0", b"split:7\x03")),
        ("a lease with more time spent than there was", {
            with(&push, &[0xB0, 0xEA, 1, 0xF7, 0x89, 1], &[0xB0, 0xEA, 1, 0xB1, 0xEA, 1])
        }),
    ]
}
