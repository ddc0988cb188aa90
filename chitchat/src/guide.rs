// `guide.md` links to pages of the repository that rustdoc does not include. The definitions below
// redirect those links to the API reference: Markdown uses the first definition of a label.

//! [page-addresses]: crate::ChitchatConfigBuilder::advertise
//! [page-admin]: crate#further-reading
//! [page-calls]: crate#further-reading
//! [page-certificates]: crate#secrets-and-certificates
//! [page-configuration]: crate::ChitchatConfigBuilder
//! [page-detection]: crate::FailureDetectorConfig
//! [page-existing-project]: crate#further-reading
//! [page-guarantees]: crate#further-reading
//! [page-map]: crate#further-reading
//! [page-metrics]: crate#features
//! [page-testing]: crate#features
//! [page-transports]: crate#features
//! [page-troubleshooting]: crate#further-reading
//! [page-ttl]: crate::ChitchatHandle::set_with_ttl
//! [page-tunnel]: crate#custom-transports
//!
#![doc = include_str!("guide.md")]
