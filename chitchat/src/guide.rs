// The guide links to other pages of the repository, which rustdoc does not have. Of two definitions
// of a link, the first counts.

//! [page-addresses]: crate::ChitchatConfigBuilder::advertise
//! [page-admin]: crate#further-reading
//! [page-certificates]: crate#secrets-and-certificates
//! [page-configuration]: crate::ChitchatConfigBuilder
//! [page-cryptography]: crate#features
//! [page-detection]: crate::FailureDetectorConfig
//! [page-guarantees]: crate#further-reading
//! [page-metrics]: crate#features
//! [page-testing]: crate#features
//!
#![doc = include_str!("guide.md")]
