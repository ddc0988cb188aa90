//! The CAs and secrets of a cluster, for rotations.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use super::{Level, rfc3339};

/// Which CAs and secrets the live members trust and use, as seen by the responding member.
///
/// Like [`Nodes`](super::Nodes), `GET /v1/trust` waits briefly for that member to catch up, unless
/// the query has `wait=false`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Trust {
    /// The number of live members.
    pub live_nodes: usize,
    /// How many of them have not announced which CA or secret they use, or use a CA that the
    /// responding member does not list, and that may be below any of its own.
    pub unknown_issuers: usize,
    /// How many of them announce 16 CAs, which is the maximum, and so may trust others too.
    #[serde(default)]
    pub full_lists: usize,
    /// The CAs and secrets that any live member trusts or uses, the most used first.
    pub authorities: Vec<Authority>,
    /// The CAs with which the certificate chains of members expire, as far as the responding member
    /// has their certificates.
    #[serde(default)]
    pub expiring_cas: Vec<ExpiringCa>,
    /// The members that are dead or have left, and are therefore not counted.
    pub absent_nodes: Vec<String>,
    /// Those of them that must be updated before they return: all during a rotation, and otherwise
    /// those that have missed one. An older member does not report this.
    pub nodes_to_update: Option<Vec<String>>,
    /// `bad` if members reject each other, and `warning` during a step of a rotation.
    pub level: Level,
    /// The state of the rotation, and what to do next, as text.
    pub advice: String,
}

/// A CA or a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Authority {
    /// The fingerprint of a CA, or the eight hexadecimal digits that identify a secret.
    pub id: String,
    /// Its name, for display.
    pub name: String,
    /// Whether it is a secret.
    pub is_secret: bool,
    /// The number of live members that trust it.
    pub trusted_by: usize,
    /// The number of live members that do not announce it, but whose list of CAs is full.
    #[serde(default)]
    pub trust_unknown: usize,
    /// The number of live members whose certificate it has issued, directly or through an
    /// intermediate CA.
    pub used_by: usize,
    /// Up to three live members that do not trust it.
    pub some_distrusting: Vec<String>,
    /// Up to three live members whose certificate it has issued.
    pub some_using: Vec<String>,
}

/// A CA that expires no later than the certificates below it.
///
/// It applies to each member whose certificate has the same `issuer` and `not_after`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ExpiringCa {
    /// Its name, for display.
    pub name: String,
    /// When it expires.
    #[serde(with = "rfc3339")]
    #[cfg_attr(test, schema(value_type = String, format = DateTime))]
    pub not_after: SystemTime,
    /// Its fingerprint or, for an intermediate CA that is not in the CA file, that of the trusted
    /// CA above it.
    pub issuer: String,
}
