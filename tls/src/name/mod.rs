//! How a certificate names a node.

pub(crate) mod san;
pub(crate) mod segment;
