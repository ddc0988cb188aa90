//! Encodes a table for storage.

use std::path::Path;

use crate::error::StorageError;
use crate::record::{Reading, hash};
use crate::table::{MAX_MERGED_BYTES, Table};
use crate::wire::{decode_records, put_frame, take_frame};

/// Every format starts with this, its number and a newline.
const MAGIC: &str = "chitchat-map ";
const FORMAT: u32 = 1;
/// The largest table, and ample room for the rest.
pub(super) const MAX_FILE_LEN: usize = MAX_MERGED_BYTES + (64 << 10);

/// The map that a stored table belongs to.
#[derive(Clone)]
pub(crate) struct Owner {
    pub(crate) cluster_id: String,
    pub(crate) name: String,
}

pub(crate) fn encode(table: &Table, owner: &Owner) -> Vec<u8> {
    let mut bytes = format!("{MAGIC}{FORMAT}\n").into_bytes();
    bytes.reserve(table.bytes());
    put_frame(&mut bytes, &owner.cluster_id);
    put_frame(&mut bytes, &owner.name);
    for record in table.records() {
        put_frame(&mut bytes, record);
    }

    let checksum = hash(&bytes);
    bytes.extend(checksum.to_be_bytes());
    bytes
}

/// Decodes the table of `owner`. Errors name `path`.
pub(crate) fn decode(
    bytes: &[u8],
    owner: &Owner,
    clock: Reading,
    path: &Path,
) -> Result<Table, StorageError> {
    let damaged = || StorageError::Damaged { path: path.into() };

    let (format, header_len) = header(bytes).ok_or_else(damaged)?;
    if format != FORMAT {
        return Err(StorageError::UnknownFormat { path: path.into(), format });
    }

    let (content, checksum) = bytes.split_last_chunk().ok_or_else(damaged)?;
    let is_intact = hash(content) == u64::from_be_bytes(*checksum);
    let mut frames = content.get(header_len..).filter(|_| is_intact).ok_or_else(damaged)?;

    let cluster_id = take_frame(&mut frames).ok_or_else(damaged)?;
    let name = take_frame(&mut frames).ok_or_else(damaged)?;
    if cluster_id != owner.cluster_id || name != owner.name {
        let (cluster_id, name) = (cluster_id.into(), name.into());
        return Err(StorageError::Foreign { path: path.into(), cluster_id, name });
    }

    let mut table = Table::new();
    for record in decode_records(frames).ok_or_else(damaged)? {
        table.merge(record, clock);
    }
    Ok(table)
}

/// Returns the number of the format, and the length of the line that names it.
fn header(bytes: &[u8]) -> Option<(u32, usize)> {
    let line = bytes.split_inclusive(|byte| *byte == b'\n').next()?;
    let number = str::from_utf8(line).ok()?.strip_prefix(MAGIC)?.strip_suffix('\n')?;
    Some((number.parse().ok()?, line.len()))
}
