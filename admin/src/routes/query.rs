//! Query parameters that select nodes and keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::extract::{FromRequestParts, Query};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use chitchat::__internal::last_value;
use chitchat::NodeState;
use serde::Deserialize;
use serde::de::{self, value::StrDeserializer};

use crate::access::Access;
use crate::api::Status;
use crate::error_response::ErrorResponse;
use crate::headers::{MAX_KEY_LEN, MAX_VALUE_LEN, number};
use crate::routes::view::View;

/// Maximum number of conditions with `!=`, each of which is checked for every node.
const MAX_EXCLUDED: usize = 64;

/// The parameters of a request, in order. Routes reject unknown ones, because a misspelt filter
/// would otherwise show everything.
pub(crate) struct Parameters(Vec<(String, String)>);

impl<S: Send + Sync> FromRequestParts<S> for Parameters {
    type Rejection = ErrorResponse;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ErrorResponse> {
        let query = Query::from_request_parts(parts, state).await;
        query
            .map(|Query(pairs)| Self(pairs))
            .map_err(|error| ErrorResponse::bad_request(error.body_text()))
    }
}

impl Parameters {
    /// Removes and returns all values of a parameter.
    pub(crate) fn take(&mut self, name: &str) -> Vec<String> {
        let (taken, rest) =
            std::mem::take(&mut self.0).into_iter().partition(|(given, _)| given == name);
        self.0 = rest;
        let taken: Vec<(String, String)> = taken;
        taken.into_iter().map(|(_, value)| value).collect()
    }

    /// Removes and returns the value of a parameter that must not be repeated.
    pub(crate) fn take_one(&mut self, name: &str) -> Result<Option<String>, ErrorResponse> {
        let mut values = self.take(name);
        let value = values.pop();
        if values.is_empty() {
            Ok(value)
        } else {
            Err(ErrorResponse::bad_request(format!("{name} is given more than once")))
        }
    }

    /// The same for `true` or `false`. Clients in Python may write a capital letter.
    pub(crate) fn take_bool(&mut self, name: &str) -> Result<Option<bool>, ErrorResponse> {
        let parse = |text: String| {
            let error =
                |_| ErrorResponse::bad_request(format!("{name}={text}: write true or false"));
            text.to_ascii_lowercase().parse().map_err(error)
        };
        self.take_one(name)?.map(parse).transpose()
    }

    /// Rejects remaining parameters.
    pub(crate) fn end(self, known: &str) -> Result<(), ErrorResponse> {
        self.0.first().map_or(Ok(()), |(name, _)| {
            Err(ErrorResponse::bad_request(format!("unknown parameter {name:?}; use {known}")))
        })
    }
}

/// Removes and returns the prefix, unless all of its keys are hidden.
pub(crate) fn take_prefix(
    parameters: &mut Parameters,
    view: &View,
) -> Result<Arc<str>, ErrorResponse> {
    let prefix = parameters.take_one("prefix")?.unwrap_or_default();
    view.access.require_prefix(&prefix, &view.node.snapshot())?;
    Ok(prefix.into())
}

/// Selects the keys in the description of a node.
#[derive(Clone, Debug)]
pub(crate) struct KeyFilter {
    pub(crate) prefix: Arc<str>,
    pub(crate) max_key_len: usize,
    pub(crate) max_value_len: usize,
}

impl KeyFilter {
    pub(crate) fn take(
        parameters: &mut Parameters,
        headers: &HeaderMap,
        view: &View,
    ) -> Result<Self, ErrorResponse> {
        let prefix = take_prefix(parameters, view)?;
        let limit = |name| number(headers, name).unwrap_or(usize::MAX);
        Ok(Self { prefix, max_key_len: limit(MAX_KEY_LEN), max_value_len: limit(MAX_VALUE_LEN) })
    }
}

/// Selects nodes.
#[derive(Debug, Default)]
pub(crate) struct NodeFilter {
    statuses: BTreeSet<Status>,
    key_values: BTreeMap<String, String>,
    excluded: Vec<(String, String)>,
}

impl NodeFilter {
    pub(crate) fn take(
        parameters: &mut Parameters,
        access: &Access,
    ) -> Result<Self, ErrorResponse> {
        let statuses = parameters.take("status");
        let statuses = statuses.iter().map(|name| status(name)).collect::<Result<_, _>>()?;
        Ok(Self { statuses, ..Self::take_conditions(parameters, access)? })
    }

    /// Takes only the parameter `where`.
    pub(crate) fn take_conditions(
        parameters: &mut Parameters,
        access: &Access,
    ) -> Result<Self, ErrorResponse> {
        let mut key_values = BTreeMap::new();
        let mut excluded = Vec::new();
        for condition in parameters.take("where") {
            let (key, value) = condition.split_once('=').ok_or_else(|| {
                ErrorResponse::bad_request(format!(
                    "where={condition}: write where=KEY=VALUE or where=KEY!=VALUE"
                ))
            })?;
            let negated = key.strip_suffix('!');
            // Without this check, clients could guess hidden values.
            access.require(negated.unwrap_or(key))?;

            if let Some(key) = negated {
                excluded.push((key.to_owned(), value.to_owned()));
                continue;
            }
            // Otherwise, one request could contain thousands, to be checked for each node.
            if key_values.insert(key.to_owned(), value.to_owned()).is_some() {
                let error = format!("where={condition}: there is another condition for this key");
                return Err(ErrorResponse::bad_request(error));
            }
        }

        if excluded.len() > MAX_EXCLUDED {
            let error = format!("too many conditions with !=; use at most {MAX_EXCLUDED}");
            return Err(ErrorResponse::bad_request(error));
        }
        Ok(Self { statuses: BTreeSet::new(), key_values, excluded })
    }

    /// The keys that the conditions refer to.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        let excluded = self.excluded.iter().map(|(key, _)| key);
        self.key_values.keys().chain(excluded).map(String::as_str)
    }

    /// Whether a node meets the conditions, or only fails them because a key has expired.
    pub(crate) fn admits_despite_expiry(&self, state: &NodeState) -> bool {
        let had = |key: &str, value: &str| last_value(state, key).is_some_and(|it| **it == *value);
        self.key_values.iter().all(|(key, value)| had(key, value)) && !self.excludes(state)
    }

    pub(crate) fn admits(&self, state: &NodeState) -> bool {
        (self.statuses.is_empty() || self.statuses.contains(&state.status().into()))
            && self.key_values.iter().all(|(key, value)| state.get(key) == Some(value))
            && !self.excludes(state)
    }

    fn excludes(&self, state: &NodeState) -> bool {
        self.excluded.iter().any(|(key, value)| state.get(key) == Some(value))
    }
}

/// Uses the same names as the responses.
fn status(name: &str) -> Result<Status, ErrorResponse> {
    let named = Status::deserialize(StrDeserializer::<de::value::Error>::new(name));
    named.ok().filter(|status| *status != Status::Other).ok_or_else(|| {
        ErrorResponse::bad_request(format!(
            "unknown status {name:?}; use one of: alive, dead, left, scheduled_for_deletion, \
             duplicate"
        ))
    })
}
