//! Rules for the arguments of all commands.

use clap::{ArgMatches, Command};

use crate::output;

pub(crate) const MONTHS: &str = "is in months; write `m` for minutes, or `months` if you mean them";

/// No flag is a digit, so negative numbers can be values everywhere.
pub(crate) fn with_negative_numbers(command: Command) -> Command {
    command.mut_subcommands(with_negative_numbers).mut_args(|arg| {
        let takes_values = arg.get_action().takes_values();
        arg.allow_negative_numbers(takes_values)
    })
}

/// Whether a duration has the unit `M`, which is easily mistaken for minutes.
pub(crate) fn has_months(duration: &str) -> bool {
    duration.split(|letter: char| !letter.is_alphabetic()).any(|unit| unit == "M")
}

/// Warns about flags whose duration [has months](has_months).
pub(crate) fn warn_about_months(command: &Command, matches: &ArgMatches) {
    // The agent logs the warnings about its settings, whatever their origin.
    if command.get_name() == "agent" {
        return;
    }

    for arg in command.get_arguments() {
        let is_duration = arg.get_value_names().is_some_and(|names| names == ["TIME"]);
        let Some(flag) = arg.get_long().filter(|_| is_duration) else { continue };

        let texts = matches.get_raw(arg.get_id().as_str()).into_iter().flatten();
        for text in texts.filter(|text| text.to_str().is_some_and(has_months)) {
            output::notice(&format!("warning: --{flag}: {text:?} {MONTHS}"));
        }
    }

    if let Some((name, matches)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand(name)
    {
        warn_about_months(subcommand, matches);
    }
}
