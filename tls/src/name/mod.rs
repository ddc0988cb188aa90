//! How a certificate names a node.

pub(crate) mod check;
pub(crate) mod dns;
pub(crate) mod san;
pub(crate) mod segment;
