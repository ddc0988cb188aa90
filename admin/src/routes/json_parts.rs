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
use tokio::task::yield_now;

use crate::routes::query::KeyFilter;

/// A part ends with the first value that makes it this long, in bytes.
const PART_LEN: usize = 32 << 10;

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

/// `object`, whose last field is an empty map, with the keys of `state` in that map.
pub(crate) fn with_keys(
    object: &impl Serialize,
    state: Arc<NodeState>,
    filter: KeyFilter,
) -> Parts {
    const END: &str = "}}";
    let head = serde_json::to_string(object).and_then(|json| {
        let head = json.strip_suffix(END).filter(|head| head.ends_with('{'));
        head.map(Vec::from).ok_or_else(|| serde_json::Error::custom("the keys must come last"))
    });
    let mut keys = Keys { state, filter, next: Some(String::new()), separator: b"" };
    let keys = iter::from_fn(move || keys.next.take().map(|start| keys.part_from(&start)));
    Parts::new(iter::once(head).chain(keys).chain(text(END)))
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
        for (key, entry) in self.state.iter_prefix_from(&self.filter.prefix, start) {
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
