//! `chitchat secret`: prints a new shared secret.

use crate::exit::Failure;
use crate::output;

/// Generate a shared secret, which secures a cluster without certificates.
///
/// Give the same secret to all nodes, in CHITCHAT_SECRET or with --secret-file. It keeps
/// unauthenticated clients out, but anyone who has it can impersonate any node.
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
