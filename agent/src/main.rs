//! The `chitchat` command: runs a node, and controls running ones.

// Shared modules also have items for the commands that need Unix.
#![cfg_attr(not(unix), allow(dead_code))]

mod arguments;
mod demo;
mod exit;
mod output;
mod platform;
mod runtime;
mod secret;

#[cfg(unix)]
mod agent;
#[cfg(unix)]
mod cert;
#[cfg(unix)]
mod client;
#[cfg(unix)]
mod commands;
#[cfg(unix)]
mod config;
#[cfg(unix)]
mod doctor;
#[cfg(unix)]
mod families;
#[cfg(unix)]
mod ownership;
#[cfg(unix)]
mod state;

use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use exit::{EXIT_CODES, Failure};
use runtime::block_on;

/// Gossip-based cluster membership, failure detection and shared key-value state.
#[derive(Parser)]
#[command(name = "chitchat", version, after_help = EXIT_CODES, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Demo(demo::DemoArgs),
    #[command(flatten)]
    Platform(Box<platform::Command>),
    Secret(secret::SecretArgs),
    Completions(CompletionsArgs),
    /// Write the man pages to a directory, for packaging.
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
        Command::Platform(command) => command.run(),
        Command::Secret(_) => secret::run(),
        Command::Completions(CompletionsArgs { shell }) => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "chitchat", &mut script);
            output::line(String::from_utf8_lossy(&script).trim_end())
        }
        Command::ManPages { folder } => clap_mangen::generate_to(Cli::command(), &folder)
            .map_err(|error| Failure::failed(format!("cannot write to {folder:?}: {error}"))),
        Command::Demo(args) => block_on(demo::run(&args)),
    }
}

/// Whether clap returned the help or the version, which it treats as an error.
fn is_help(error: &clap::Error) -> bool {
    !error.use_stderr() || error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
}

fn parse() -> Result<Cli, clap::Error> {
    let command = arguments::with_negative_numbers(Cli::command());
    let mut command = platform::with_effective_variables(command);
    let matches = command.try_get_matches_from_mut(std::env::args_os())?;

    arguments::warn_about_months(&command, &matches);
    Cli::from_arg_matches(&matches)
}

fn main() -> ExitCode {
    let ended = match parse() {
        Ok(cli) => run(cli.command),
        Err(error) if is_help(&error) => error.exit(),
        Err(error) => Err(arguments::without_pasted_key(error).into()),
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
