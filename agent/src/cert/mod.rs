//! `chitchat cert`: creates development certificates, and checks any certificate.

mod issue;
mod show;

use clap::{Args, Subcommand};

use crate::exit::Failure;

/// Create certificates for development, or inspect an existing certificate.
#[derive(Args)]
#[command(after_help = EXAMPLE)]
pub(crate) struct CertArgs {
    #[command(subcommand)]
    command: CertCommand,
}

const EXAMPLE: &str = "\
Certificates for two nodes:
  export CHITCHAT_CLUSTER=try
  chitchat cert ca
  chitchat cert issue node-1 node-2
  chitchat cert show node-1/cert.pem";

#[derive(Subcommand)]
enum CertCommand {
    Ca(issue::CaArgs),
    Issue(issue::IssueArgs),
    Show(show::ShowArgs),
}

pub(crate) fn run(args: &CertArgs) -> Result<(), Failure> {
    match &args.command {
        CertCommand::Ca(args) => issue::make_ca(args),
        CertCommand::Issue(args) => issue::issue(args),
        CertCommand::Show(args) => show::run(args),
    }
}
