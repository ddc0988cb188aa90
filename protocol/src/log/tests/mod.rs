//! Tests of a node's own log, and of its copies under message loss, reordering and duplication.

mod copies;
mod drafts;
mod explore;
mod own_log;
