//! Settings from the command line and the environment.

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, Error, FromArgMatches};

use super::settings::{
    BASIC, Given, KEY_FLAG, KEYS_VARIABLE, Origin, SETTINGS, Setting, Takes, Values,
};
use super::tidy::split_list;

/// Settings from flags and variables. Flags override variables.
#[derive(Clone, Debug, Default)]
pub(crate) struct Flags(pub(crate) Values);

impl Flags {
    /// Settings from variables, for commands without these flags.
    pub(crate) fn from_environment() -> Flags {
        let command = Flags::augment_args(Command::new("chitchat"));
        let flags =
            command.try_get_matches_from(["chitchat"]).map(|it| Flags::from_arg_matches(&it));
        // Errors in variables are reported when the settings are used.
        flags.ok().and_then(Result::ok).unwrap_or_default()
    }
}

const TUNING_HEADING: &str = "Tuning (docs/configuration.md has defaults and ranges)";

fn heading(setting: &Setting) -> &'static str {
    match setting.name.split_once('.') {
        _ if BASIC.iter().all(|basic| basic.name != setting.name) => TUNING_HEADING,
        Some(("tls", _)) => "Certificates",
        Some(_) => "Administration",
        None => "Node",
    }
}

fn help(setting: &Setting) -> String {
    // Shown in the help, but not set as clap's default, which would override the file.
    match setting.default {
        "" | "false" => setting.help.to_owned(),
        default => format!("{} [default: {default}]", setting.help),
    }
}

fn arg(setting: &'static Setting) -> Arg {
    let arg = Arg::new(setting.name)
        .long(setting.flag)
        .env(setting.variable)
        .hide_env_values(true)
        .value_name(setting.value)
        .help(help(setting))
        .hide_short_help(heading(setting) == TUNING_HEADING)
        .help_heading(heading(setting));
    match setting.takes {
        Takes::One => arg,
        Takes::Many => arg.action(ArgAction::Append),
        Takes::Switch => arg.num_args(0..=1).require_equals(true).default_missing_value("true"),
    }
}

impl Args for Flags {
    fn augment_args(command: Command) -> Command {
        let keys = Arg::new(KEY_FLAG)
            .long(KEY_FLAG)
            .env(KEYS_VARIABLE)
            .hide_env_values(true)
            .value_name("KEY=VALUE")
            .action(ArgAction::Append)
            .help("Key-value pair to set at startup; CHITCHAT_KEYS takes a comma-separated list")
            .help_heading("Node");
        command.args(SETTINGS.iter().map(arg)).arg(keys)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

/// The values of an argument and their origin.
fn given(
    matches: &ArgMatches,
    id: &str,
    flag: &'static str,
    variable: &'static str,
) -> Option<Vec<Given>> {
    let origin = match matches.value_source(id)? {
        ValueSource::CommandLine => Origin::Flag(flag),
        ValueSource::EnvVariable => Origin::Variable(variable),
        _ => return None,
    };
    let texts = matches.get_many::<String>(id)?.cloned();
    // A template with an unset variable must not move the stored keys elsewhere.
    let is_unset_if_empty = matches!(origin, Origin::Variable(_) | Origin::Flag("state-dir"));
    // A list without items counts as empty too, such as `$A,$B` with neither set.
    if is_unset_if_empty && texts.clone().all(|text| split_list(&text).is_empty()) {
        return None;
    }
    Some(texts.map(|text| Given { text, origin: origin.clone() }).collect())
}

impl FromArgMatches for Flags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let mut values = Values::default();
        for setting in SETTINGS.iter() {
            if let Some(given) = given(matches, setting.name, setting.flag, setting.variable) {
                values.settings.insert(setting.name, given);
            }
        }
        for pairs in given(matches, KEY_FLAG, KEY_FLAG, KEYS_VARIABLE).unwrap_or_default() {
            let items = match pairs.origin {
                Origin::Variable(_) => split_list(&pairs.text),
                _ => vec![pairs.text.clone()],
            };
            for pair in items {
                let Some((key, value)) = pair.split_once('=') else {
                    let text = format!(
                        "{}: {pair:?} is not KEY=VALUE; in {KEYS_VARIABLE}, separate several with commas\n",
                        pairs.origin
                    );
                    return Err(Error::raw(clap::error::ErrorKind::ValueValidation, text));
                };
                let (text, origin) = (value.to_owned(), pairs.origin.clone());
                values.keys.insert(key.to_owned(), Given { text, origin });
            }
        }
        Ok(Flags(values))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
