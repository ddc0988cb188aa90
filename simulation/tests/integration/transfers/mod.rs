//! Transfers of large states.

mod leaving_sources;
mod long_links;
mod serving;
mod sites;
mod slow_links;
mod stopped_readers;
mod transfer;
