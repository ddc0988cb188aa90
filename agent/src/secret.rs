//! `chitchat secret`: prints a new shared secret.

use crate::exit::Failure;
use crate::output;

/// Print a new shared secret, with which nodes need no certificates.
///
/// Give the same secret to all nodes, in CHITCHAT_SECRET or with --secret-file. It keeps strangers
/// out, but any holder can be any node.
#[derive(clap::Args)]
#[command(after_help = EXAMPLE)]
pub(crate) struct SecretArgs {}

const EXAMPLE: &str = "\
Example:
  (umask 077; chitchat secret > secret)
  chitchat agent --cluster prod --secret-file secret --seeds seed.example.org:7280";

pub(crate) fn run() -> Result<(), Failure> {
    let secret = chitchat::tls::generate_secret().map_err(|error| {
        Failure::failed(format!("cannot get random bytes: {error}; try another host"))
    })?;
    output::line(&secret)
}
