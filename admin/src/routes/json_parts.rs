//! Writes JSON in parts, each when the client has room for it. So no response holds a second copy of
//! a node's state.

use std::iter;
use std::sync::Arc;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use chitchat::NodeState;
use futures_util::{StreamExt as _, stream};
use serde::Serialize;
use serde::ser::Error as _;
use serde_json::json;
use tokio::task::yield_now;

use crate::routes::query::KeyFilter;

/// A part ends with the first value that makes it this long, in bytes.
const PART_LEN: usize = 32 << 10;
/// How many bytes of a string are escaped at a time. In JSON, they can be six times as long.
const PIECE_LEN: usize = 4 << 10;

pub(crate) type Part = serde_json::Result<Vec<u8>>;

/// A text whose parts are made on demand.
pub(crate) struct Parts(Box<dyn Iterator<Item = Part> + Send>);

impl Parts {
    pub(crate) fn new(parts: impl Iterator<Item = Part> + Send + 'static) -> Parts {
        Parts(Box::new(parts))
    }
}

impl Iterator for Parts {
    type Item = Part;

    fn next(&mut self) -> Option<Part> {
        self.0.next()
    }
}

pub(crate) fn text(text: impl Into<Vec<u8>>) -> Parts {
    Parts::new(iter::once(Ok(text.into())))
}

pub(crate) fn whole(value: &impl Serialize) -> Parts {
    Parts::new(iter::once(serde_json::to_vec(value)))
}

/// A JSON string, which shares `value` instead of copying it. Otherwise, a member with large values
/// and clients that do not read could together fill the memory of this process.
pub(crate) fn string(value: Arc<str>) -> Parts {
    let mut written = 0;
    let pieces = iter::from_fn(move || {
        let rest = Some(&value[written..]).filter(|rest| !rest.is_empty())?;
        let piece = &rest[..rest.ceil_char_boundary(PIECE_LEN)];
        written += piece.len();
        Some(serde_json::to_vec(piece).map(|quoted| quoted[1..quoted.len() - 1].to_vec()))
    });
    Parts::new(text("\"").chain(pieces).chain(text("\"")))
}

/// `object`, whose last field is an empty map, with the keys of `state` in that map.
pub(crate) fn with_keys(
    object: &impl Serialize,
    state: Arc<NodeState>,
    filter: KeyFilter,
) -> Parts {
    let mut keys = Keys { state, filter, next: Some(String::new()), separator: b"" };
    let keys = iter::from_fn(move || keys.next.take().map(|start| keys.part_from(&start)));
    with_content(object, Parts::new(keys))
}

/// `object`, whose last field is an empty map, with `entries` in that map.
pub(crate) fn with_entries<'a>(
    object: &impl Serialize,
    entries: impl Iterator<Item = (&'a str, Arc<str>)>,
) -> Parts {
    let content = entries.enumerate().flat_map(|(index, (key, value))| {
        let separator = if index == 0 { "" } else { "," };
        [text(format!("{separator}{}:", json!(key))), string(value)]
    });
    with_content(object, Parts::new(Vec::from_iter(content).into_iter().flatten()))
}

fn with_content(object: &impl Serialize, content: Parts) -> Parts {
    const END: &str = "}}";
    let head = serde_json::to_string(object).and_then(|json| {
        let head = json.strip_suffix(END).filter(|head| head.ends_with('{'));
        head.map(Vec::from).ok_or_else(|| serde_json::Error::custom("the keys must come last"))
    });
    Parts::new(iter::once(head).chain(content).chain(text(END)))
}

/// The keys of a node that remain to be written.
struct Keys {
    state: Arc<NodeState>,
    filter: KeyFilter,
    /// The first key of the next part. `None` after the last.
    next: Option<String>,
    separator: &'static [u8],
}

impl Keys {
    fn part_from(&mut self, start: &str) -> Part {
        let mut part = Vec::new();
        let entries = self.state.iter_prefix_from(&self.filter.prefix, start);
        for (key, entry) in entries.take_while(|(key, _)| key.len() <= self.filter.max_key_len) {
            if part.len() >= PART_LEN {
                self.next = Some(key.to_owned());
                break;
            }
            if let Some(value) =
                entry.value().filter(|value| value.len() <= self.filter.max_value_len)
            {
                part.extend(self.separator);
                self.separator = b",";
                serde_json::to_writer(&mut part, key)?;
                part.push(b':');
                serde_json::to_writer(&mut part, value)?;
            }
        }
        Ok(part)
    }
}

/// The texts one after the other, with short parts merged.
pub(crate) fn concat(texts: Vec<Parts>) -> Parts {
    let mut parts = texts.into_iter().flatten();
    Parts::new(iter::from_fn(move || {
        let merged = parts.next()?.and_then(|mut merged| {
            while merged.len() < PART_LEN
                && let Some(part) = parts.next()
            {
                merged.extend(part?);
            }
            Ok(merged)
        });
        Some(merged)
    }))
}

/// A response of a single part states its length.
pub(crate) fn respond(parts: impl Iterator<Item = Part> + Send + 'static) -> Response {
    let mut parts = parts.peekable();
    let body = match parts.next() {
        Some(Ok(only)) if parts.peek().is_none() => Body::from(only),
        // Other clients take turns between the parts.
        first => {
            Body::from_stream(stream::iter(first.into_iter().chain(parts)).then(|part| async {
                yield_now().await;
                part
            }))
        }
    };
    ([(CONTENT_TYPE, "application/json")], body).into_response()
}
