//! Tests of the HTTP API and of the live page.

mod browser;
mod http;
