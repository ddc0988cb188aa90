//! Service discovery: `hold`, `values`, and the recipe for HAProxy.

mod checks;
#[cfg(target_os = "linux")]
mod descendants;
mod haproxy;
mod hold;
mod terminal;
mod values;
