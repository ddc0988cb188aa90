//! Compares the wire format byte by byte with `tests/golden`, and with a Python decoder that was
//! written from `docs/internals/wire-format.md`.
//!
//! Stored vectors never change. Put a new one at the end of its list, and append it to its file:
//!
//! ```text
//! CHITCHAT_WRITE_GOLDEN=1 cargo test -p chitchat-protocol --test integration wire
//! ```

mod describe;
mod direct;
mod packets;
mod rejected;
mod samples;
mod transfers;

use std::path::{Path, PathBuf};
use std::process::Command;

use chitchat_protocol::DecodeError;
use chitchat_protocol::message::{Content, Message};
use chitchat_protocol::wire::{DecodeLimits, EncodeOptions, Frame, Kind};
use serde_json::{Value, json};

/// If set to 1, as in CI, tests fail without Python.
const REQUIRED: &str = "CHITCHAT_REQUIRE_PYTHON";

fn path(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The vectors in a file, each with its bytes.
fn read_vectors(name: &str) -> Vec<(Vec<u8>, Value)> {
    let vectors: Vec<Value> = serde_json::from_slice(&std::fs::read(path(name)).unwrap()).unwrap();
    let with_bytes = |vector: Value| {
        let text = vector["bytes"].as_str().unwrap();
        let bytes =
            (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap());
        (bytes.collect(), vector)
    };
    vectors.into_iter().map(with_bytes).collect()
}

/// Compares vectors with those in the file.
fn compare(name: &str, vectors: &Value) {
    let (path, vectors) = (path(name), vectors.as_array().unwrap());
    if std::env::var("CHITCHAT_WRITE_GOLDEN").is_ok_and(|value| value == "1") {
        append_new(&path, vectors);
    }
    let golden: Vec<Value> = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    for (it, golden) in vectors.iter().zip(&golden) {
        assert_eq!(it, golden, "{name}");
    }
    assert_eq!(vectors.len(), golden.len(), "{name}");
}

/// Appends the vectors that follow the stored ones, whose text stays as it is.
fn append_new(path: &Path, vectors: &[Value]) {
    let text = if path.exists() { std::fs::read_to_string(path).unwrap() } else { "[]".into() };
    let stored: Vec<Value> = serde_json::from_str(&text).unwrap();
    let Some(new @ [_, ..]) = vectors.strip_prefix(&stored[..]) else { return };
    let old = text.trim_end().strip_suffix(']').unwrap().trim_end();
    let comma = if stored.is_empty() { "" } else { "," };
    let new = serde_json::to_string_pretty(new).unwrap();
    std::fs::write(path, format!("{old}{comma}{}\n", &new[1..])).unwrap();
}

#[test]
fn writing_golden_vectors_only_appends() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let path = folder.join(format!("appended-{}.json", std::process::id()));
    let after = |vectors: &[u8]| {
        append_new(&path, json!(vectors).as_array().unwrap());
        std::fs::read_to_string(&path).unwrap()
    };
    assert_eq!(after(&[1, 2]), "[\n  1,\n  2\n]\n");
    std::fs::write(&path, "[1, 2]").unwrap();
    for vectors in [&[1, 2][..], &[1], &[1, 9], &[9, 2, 3], &[0, 1, 2]] {
        assert_eq!(after(vectors), "[1, 2]");
    }
    assert_eq!(after(&[1, 2, 3]), "[1, 2,\n  3\n]\n");
    std::fs::remove_file(&path).unwrap();
}

/// The Python decoder's output for all messages in a file. `None` if Python is not installed.
#[allow(clippy::print_stderr, reason = "the output has to say what was not run")]
fn decode_in_python(name: &str) -> Option<Vec<Value>> {
    let script =
        PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../docs/internals/wire-format/decode.py");
    // Without Python, Windows has a program of this name that only fails.
    if !Command::new("python3").arg("--version").output().is_ok_and(|it| it.status.success()) {
        let required = std::env::var(REQUIRED).is_ok_and(|value| value == "1");
        assert!(!required, "python3 is not installed");
        eprintln!("skipped: python3 is not installed");
        return None;
    }
    let output = Command::new("python3")
        .env("PYTHONUTF8", "1")
        .arg(script)
        .arg(path(name))
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.is_empty(), "{errors}");
    let lines = String::from_utf8(output.stdout).unwrap();
    Some(lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect())
}

#[test]
fn golden_messages_are_written_and_read_as_ever() {
    let mut vectors = Vec::new();
    for sample in samples::all() {
        let options =
            if sample.compress { EncodeOptions::default() } else { EncodeOptions::plain() };
        let bytes = sample.message.encode_with(&options);
        let read = Message::decode(&bytes, &DecodeLimits::default());
        assert_eq!(read.as_ref(), Ok(&sample.message), "{}", sample.name);
        let message = describe::message(&sample.message, sample.compress);
        vectors.push(json!({
            "name": sample.name, "says": sample.says, "bytes": hex(&bytes), "message": message,
        }));
    }
    let vectors = Value::Array(vectors);
    compare("messages.json", &vectors);
    let Some(read) = decode_in_python("messages.json") else { return };
    for (vector, read) in vectors.as_array().unwrap().iter().zip(&read) {
        assert_eq!(vector["message"], read["message"], "{}: {read}", vector["name"]);
    }
    assert_eq!(vectors.as_array().unwrap().len(), read.len());
}

#[test]
fn golden_rejections_are_rejected_for_their_reason() {
    let mut vectors = Vec::new();
    for (name, bytes) in rejected::all() {
        let error = Message::decode(&bytes, &DecodeLimits::default()).expect_err(name);
        let class = match &error {
            DecodeError::NotOurs => "not_ours",
            DecodeError::Truncated => "truncated",
            DecodeError::UnsupportedVersion { .. } => "unsupported_version",
            DecodeError::UnknownKind(_) => "unknown_kind",
            DecodeError::TooLarge { .. } => "too_large",
            _ => "malformed",
        };
        let reason = error.to_string().replace("malformed body: ", "");
        vectors.push(json!({
            "name": name, "bytes": hex(&bytes), "error": class, "reason": reason,
        }));
    }
    let vectors = Value::Array(vectors);
    compare("rejected.json", &vectors);
    let Some(read) = decode_in_python("rejected.json") else { return };
    for (vector, read) in vectors.as_array().unwrap().iter().zip(&read) {
        assert_eq!(vector["error"], read["error"], "{}: {read}", vector["name"]);
        if vector["error"] == "malformed" {
            assert_eq!(vector["reason"], read["reason"], "{}", vector["name"]);
        }
    }
}

/// The memory and time that they take are out of proportion to the length of a compressed message.
#[test]
fn a_message_with_too_many_elements_is_rejected() {
    let sample = samples::all().into_iter().find(|it| it.name == "push").unwrap();
    let Content::Gossip(mut gossip) = sample.message.content else { panic!("a push") };
    let mut read_with = |kept: u64| {
        let delta = &mut gossip.give[0];
        delta.entries.clear();
        delta.kept = (delta.from + 1..=delta.from + kept).collect();
        let message = Message {
            header: sample.message.header.clone(),
            content: Content::Gossip(gossip.clone()),
        };
        Message::decode(&message.encode(), &DecodeLimits::default()).map(drop)
    };
    let malformed = |reason| Err(DecodeError::Malformed(reason));
    assert_eq!(read_with(1 << 14), Ok(()));
    assert_eq!(read_with((1 << 14) + 1), malformed("more than 16,384 kept versions"));
    assert_eq!(read_with(1 << 16), malformed("more than 65,536 list elements"));
}

#[test]
fn a_message_that_is_cut_anywhere_is_rejected() {
    for sample in samples::all() {
        for options in [EncodeOptions::plain(), EncodeOptions::default()] {
            let bytes = sample.message.encode_with(&options);
            for len in 0..bytes.len() {
                assert!(Message::decode(&bytes[..len], &DecodeLimits::default()).is_err());
            }
        }
    }
}

#[test]
fn a_message_that_is_damaged_anywhere_is_read_as_another_or_rejected() {
    for sample in samples::all() {
        let bytes = sample.message.encode_with(&EncodeOptions::plain());
        for index in 0..bytes.len() {
            for bit in 0..8 {
                let mut damaged = bytes.clone();
                damaged[index] ^= 1 << bit;
                let Ok(frame) = Frame::parse(&damaged, &DecodeLimits::default()) else { continue };
                if frame.kind() == Kind::Unsupported {
                    continue;
                }
                let Ok(message) = frame.message() else { continue };
                let again = message.encode_with(&EncodeOptions::plain());
                let read = Message::decode(&again, &DecodeLimits::default());
                assert_eq!(read.as_ref(), Ok(&message), "{}: byte {index}", sample.name);
            }
        }
    }
}

#[test]
fn the_worked_example_of_the_document_is_a_golden_message() {
    let document = include_str!("../../../../docs/internals/wire-format.md");
    let (_, rest) = document.split_once("<!-- begin: example -->").unwrap();
    let (table, _) = rest.split_once("<!-- end: example -->").unwrap();
    let mut bytes = String::new();
    for row in table.lines().filter(|line| line.contains('`')) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        assert_eq!(cells[1].parse(), Ok(bytes.len() / 2), "{row}");
        bytes.extend(cells[2].chars().filter(char::is_ascii_hexdigit));
    }
    let all = samples::all();
    let example = all.iter().find(|sample| sample.name == "request").unwrap();
    assert_eq!(bytes, hex(&example.message.encode_with(&EncodeOptions::plain())));
}
