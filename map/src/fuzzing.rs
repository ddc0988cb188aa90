//! The parsers, for the fuzz targets of this repository. Not part of the API.

use std::path::Path;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::exchange::Role;
use crate::notice::Notice;
use crate::record::{Reading, Record};
use crate::replica::Replica;
use crate::storage::format::{self, Owner};
use crate::table::Table;

/// The hash of a file's checksum.
pub fn hash(bytes: &[u8]) -> u64 {
    crate::record::hash(bytes)
}

/// Parses a record, and encodes it again.
pub fn record(text: &str) -> Option<String> {
    Some(Record::parse(text)?.to_string())
}

/// Parses a notice, and encodes it again.
pub fn notice(text: &str) -> Option<String> {
    Some(Notice::parse(text)?.to_string())
}

/// Parses a file of the map `limits` in the cluster `prod`, and encodes it again.
pub fn file(bytes: &[u8]) -> Option<Vec<u8>> {
    let owner = Owner { cluster_id: "prod".into(), name: "limits".into() };
    let table = format::decode(bytes, &owner, Reading::new(0), Path::new("")).ok()?;
    Some(format::encode(&table, &owner))
}

/// Runs an exchange with a table that has this record, and returns its records afterwards.
pub async fn exchange(
    stream: impl AsyncRead + AsyncWrite,
    is_caller: bool,
    record: &str,
) -> Vec<String> {
    let replica = Replica::new("n".into(), Table::new(), Box::new(|| Reading::new(0)));
    replica.merge(Record::parse(record));

    let role = if is_caller { Role::Caller } else { Role::Callee };
    let _ = crate::exchange::exchange(&replica, stream, role).await;
    replica.table().records().map(Record::to_string).collect()
}
