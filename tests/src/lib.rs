//! Helpers for tests with real sockets, and tests of documents and error messages.

pub mod net;

#[cfg(any(test, doctest))]
mod documents;
#[cfg(test)]
mod errors;
