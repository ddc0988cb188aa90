//! States of other members that are on their way.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use bytesize::ByteSize;
use chitchat::TransferStatus;

use crate::api::Transfer;
use crate::routes::view::{Brief, View, milliseconds};

/// `GET /v1/transfers`
pub(crate) async fn all(State(view): State<Arc<View>>) -> Json<Vec<Transfer>> {
    Json(by_urgency(view.node.stats().transfers).collect())
}

/// Stalled transfers first.
pub(crate) fn by_urgency(mut transfers: Vec<TransferStatus>) -> impl Iterator<Item = Transfer> {
    transfers.sort_by_key(|transfer| !transfer.is_stalled);
    transfers.into_iter().map(Transfer::from)
}

impl From<TransferStatus> for Transfer {
    fn from(status: TransferStatus) -> Self {
        Self {
            owner: status.owner.to_string(),
            source: status.source.map(|source| source.to_string()),
            received_bytes: status.received_bytes,
            total_bytes: status.total_bytes,
            idle_ms: milliseconds(status.idle),
            stalled: status.is_stalled,
        }
    }
}

/// Such as `1.2 MB of 4.5 MB from b, no progress for 12 s`.
impl fmt::Display for Transfer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [received, total] =
            [self.received_bytes, self.total_bytes].map(|bytes| ByteSize(bytes).display().si());
        write!(f, "{received} of {total}")?;
        if let Some(source) = &self.source {
            write!(f, " from {source}")?;
        }
        if self.stalled {
            write!(f, ", no progress for {}", Brief(Duration::from_millis(self.idle_ms)))?;
        }
        Ok(())
    }
}
