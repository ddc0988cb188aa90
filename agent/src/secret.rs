//! `chitchat secret`: prints a new shared secret.

use crate::exit::Failure;
use crate::{output, platform};

/// Generate a shared secret, which secures a cluster without certificates.
///
/// Give the same secret to all nodes, in CHITCHAT_SECRET or with --secret-file. It keeps
/// unauthenticated clients out, but anyone who has it can impersonate any node.
///
/// If the output is a file that every user can access, only its owner can afterwards.
#[derive(clap::Args)]
#[command(after_help = EXAMPLE)]
pub(crate) struct SecretArgs {}

const EXAMPLE: &str = "\
Example:
  chitchat secret > secret
  chitchat agent --cluster prod --secret-file secret --seeds seed.example.org:7280";

pub(crate) fn run() -> Result<(), Failure> {
    platform::close_output_to_others().map_err(|error| {
        Failure::failed(format!(
            "cannot make the output file private: {error}; create it under `umask 077`"
        ))
    })?;

    let secret = chitchat::tls::generate_secret().map_err(|error| {
        Failure::failed(format!("cannot get random bytes: {error}; try another host"))
    })?;
    output::line(&secret)
}
