//! The `chitchat` command: runs a node, and controls running ones.

#[cfg(not(unix))]
compile_error!("chitchat-agent needs Unix sockets and signals; the library runs everywhere");

mod agent;
mod cert;
mod client;
mod commands;
mod config;
mod demo;
mod doctor;
mod exit;
mod families;
mod output;
mod runtime;
mod secret;
mod state;

use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use exit::{EXIT_CODES, Failure};
use runtime::block_on;

/// Cluster membership, failure detection and shared key-value state by gossip.
#[derive(Parser)]
#[command(name = "chitchat", version, after_help = EXIT_CODES, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Demo(demo::DemoArgs),
    Agent(agent::Args),
    Members(commands::MembersArgs),
    Get(commands::GetArgs),
    Set(commands::SetArgs),
    Delete(commands::DeleteArgs),
    Hold(commands::HoldArgs),
    Broadcast(commands::BroadcastArgs),
    Forget(commands::ForgetArgs),
    Join(commands::JoinArgs),
    Leave(commands::LeaveArgs),
    Watch(commands::WatchArgs),
    Doctor(doctor::DoctorArgs),
    Secret(secret::SecretArgs),
    Cert(cert::CertArgs),
    Completions(CompletionsArgs),
    /// Write the manual pages into a folder, for packages.
    #[command(hide = true)]
    ManPages {
        folder: std::path::PathBuf,
    },
}

/// Print a shell completion script.
#[derive(clap::Args)]
#[command(after_help = "For bash: source <(chitchat completions bash)")]
struct CompletionsArgs {
    shell: clap_complete::Shell,
}

fn run(command: Command) -> Result<(), Failure> {
    match command {
        Command::Agent(args) => agent::run(&args),
        Command::Secret(_) => secret::run(),
        Command::Cert(args) => cert::run(&args),
        Command::Completions(CompletionsArgs { shell }) => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "chitchat", &mut script);
            output::line(String::from_utf8_lossy(&script).trim_end())
        }
        Command::ManPages { folder } => clap_mangen::generate_to(Cli::command(), &folder)
            .map_err(|error| Failure::failed(format!("cannot write to {folder:?}: {error}"))),
        Command::Demo(args) => block_on(demo::run(&args)),
        Command::Members(args) => block_on(commands::members(&args)),
        Command::Get(args) => block_on(commands::get(&args)),
        Command::Set(args) => block_on(commands::set(&args)),
        Command::Delete(args) => block_on(commands::delete(&args)),
        Command::Hold(args) => block_on(commands::hold(&args)),
        Command::Broadcast(args) => block_on(commands::broadcast(&args)),
        Command::Forget(args) => block_on(commands::forget(&args)),
        Command::Join(args) => block_on(commands::join(&args)),
        Command::Leave(args) => block_on(commands::leave(&args)),
        Command::Watch(args) => block_on(commands::watch(&args)),
        Command::Doctor(args) => block_on(doctor::doctor(&args)),
    }
}

/// Whether clap returned the help or the version, which it treats as an error.
fn is_help(error: &clap::Error) -> bool {
    !error.use_stderr() || error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
}

fn main() -> ExitCode {
    let matches = config::with_effective_variables(Cli::command()).try_get_matches();
    let ended = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => run(cli.command),
        Err(error) if is_help(&error) => error.exit(),
        Err(error) => Err(error.into()),
    };
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if failure.has_message() {
                output::notice(&failure);
            }
            failure.code()
        }
    }
}
