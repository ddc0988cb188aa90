//! Decodes messages from the network.

use chitchat_protocol::DecodeError;
use chitchat_protocol::fuzzing::plain_body_len;
use chitchat_protocol::message::Message;
use chitchat_protocol::wire::{
    DecodeLimits, EncodeOptions, Envelope, Frame, Kind, Packet, WIRE_VERSION_MIN,
};

use crate::memory;

/// Allowance in addition to the limits below.
const SLACK: usize = 1_024;

/// Decoding any bytes must return and use limited memory. Accepted messages must survive encoding
/// and decoding, and as packets also serde.
pub fn wire_decode(data: &[u8]) {
    wire_decode_with(data, |bytes| Message::decode(bytes, &DecodeLimits::default()));
    wire_packet_with(data, |packet| packet.encode());
}

/// The part of [`wire_decode`] about packets, with another encoder.
pub fn wire_packet_with(data: &[u8], encode: impl Fn(&Packet<'_>) -> Vec<u8>) {
    let decode = |bytes: &[u8]| Packet::decode(bytes, &DecodeLimits::default());
    deserialize_packet(data);
    let Ok(packet) = decode(data) else { return };
    let bytes = encode(&packet);
    let json = serde_json::to_vec(&packet).expect("a packet can be serialized");
    let binary = postcard::to_vec(&packet).expect("a packet can be serialized");
    let from_json: Packet<'_> = serde_json::from_slice(&json).expect("its JSON can be read");
    let from_binary: Packet<'_> = postcard::from_bytes(&binary).expect("so can its postcard");
    assert!(from_json == packet && from_binary == packet, "serde has changed {packet:?}");

    // The input may say the same in more bytes, or with another compression. Then only the second
    // round must give the same bytes.
    let again = decode(&bytes).expect("what was encoded can be decoded");
    assert_eq!((again.message(), again.piece()), (packet.message(), packet.piece()));
    assert_eq!(encode(&again), bytes);
    if packet.envelope().flags == 0 {
        assert_eq!(again, packet);
        // An annex ends the body. If decoding ignored it, a shorter input would say the same.
        for len in data.len().saturating_sub(16)..data.len() {
            assert_ne!(decode(&data[..len]).as_ref(), Ok(&packet), "the end is ignored");
        }
    }
}

/// Takes the input for a serialized packet. If it is one, its bytes must be a message.
fn deserialize_packet(data: &[u8]) {
    let packets = [serde_json::from_slice(data).ok(), postcard::from_bytes(data).ok()];
    // A stored packet may have a version that nodes no longer read.
    let is_current = |packet: &&Packet<'_>| packet.envelope().version >= WIRE_VERSION_MIN;
    for packet in packets.iter().flatten().filter(is_current).map(Packet::encode) {
        Packet::decode(&packet, &DecodeLimits::new(usize::MAX)).expect("it was checked");
    }
}

/// The part of [`wire_decode`] about messages, with another decoder for the encoded ones.
pub fn wire_decode_with(
    data: &[u8],
    decode: impl Fn(&[u8]) -> Result<Message<'static>, DecodeError>,
) {
    let envelope = Envelope::parse(data);
    let bound = 16 * data.len() + SLACK;
    let (frame, growth) = memory::growth_of(bound, || Frame::parse(data, &DecodeLimits::default()));
    assert!(growth <= bound, "{} bytes took {growth} to expand", data.len());
    let Ok(frame) = frame else { return };
    let envelope = envelope.expect("a message has an envelope");
    assert_eq!(envelope.kind, frame.kind() as u8);
    assert!(plain_body_len(&frame) <= 16 * data.len());
    let bound = 24 * plain_body_len(&frame) + SLACK;
    let (_, growth) = memory::growth_of(bound, || frame.packet());
    assert!(growth <= bound, "a body of {} took {growth}", plain_body_len(&frame));
    let Ok(message) = frame.message() else { return };
    assert_ne!(frame.kind(), Kind::Unsupported, "it carries no message");
    assert_eq!(message.header.nonce, envelope.nonce);
    let plain = message.encode_with(&EncodeOptions::plain());
    for options in [EncodeOptions::default(), EncodeOptions::plain()] {
        let bytes = message.encode_with(&options);
        assert!(bytes.len() <= plain.len(), "compressed for nothing");
        let again = decode(&bytes).expect("what was encoded can be decoded");
        assert_eq!(again, message);
        assert_eq!(again.encode_with(&options), bytes);
    }
}
