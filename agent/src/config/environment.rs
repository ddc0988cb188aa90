//! Which environment variables count, and which look like mistakes.

use clap::Command;

use super::settings::{KEYS_VARIABLE, SETTINGS, most_similar};
use super::tls::SECRET_VARIABLE;

const PREFIX: &str = "CHITCHAT_";
pub(super) const CONFIG_VARIABLE: &str = "CHITCHAT_CONFIG";
const URL_VARIABLE: &str = "CHITCHAT_URL";

/// The value of a variable. An empty one counts as unset, because manifests and environment files
/// often contain such.
pub(super) fn variable(name: &str) -> Option<std::ffi::OsString> {
    std::env::var_os(name).filter(|value| !value.to_string_lossy().trim().is_empty())
}

/// Makes a command ignore empty variables, and the URL if `--socket` selects a node.
pub(crate) fn with_effective_variables(command: Command) -> Command {
    let flags = keep_variables(command.clone(), &|_| false).try_get_matches();
    let has_socket = flags.is_ok_and(|flags| {
        flags.subcommand().is_some_and(|(_, flags)| flags.ids().any(|id| id == "socket"))
    });
    keep_variables(command, &|name| {
        // Unset ones stay, so that the help shows them.
        let is_empty = std::env::var_os(name) != variable(name);
        !(is_empty || has_socket && name == URL_VARIABLE)
    })
}

fn keep_variables(command: Command, keeps: &dyn Fn(&str) -> bool) -> Command {
    command.mut_subcommands(|inner| keep_variables(inner, keeps)).mut_args(|arg| {
        let is_kept = arg.get_env().is_none_or(|name| keeps(&name.to_string_lossy()));
        if is_kept { arg } else { arg.env(None) }
    })
}

/// Warnings about variables that nothing reads. Never with their values, which may be secret.
pub(super) fn warnings() -> Vec<String> {
    let others = [CONFIG_VARIABLE, KEYS_VARIABLE, SECRET_VARIABLE, URL_VARIABLE];
    let known = SETTINGS.iter().map(|setting| setting.variable).chain(others);
    let known: Vec<&str> = known.filter_map(|name| name.strip_prefix(PREFIX)).collect();

    let mut warnings = Vec::new();
    for name in std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        let (Some(rest), Some(value)) = (name.strip_prefix(PREFIX), variable(&name)) else {
            continue;
        };
        if known.contains(&rest) || is_from_kubernetes(&name, &value.to_string_lossy()) {
            continue;
        }

        let advice = match most_similar(&rest.to_ascii_uppercase(), known.iter().copied()) {
            Some(similar) => format!("did you mean {PREFIX}{similar}?"),
            None => "see `chitchat agent --help`".to_owned(),
        };
        warnings.push(format!("{name} is not a setting, and has no effect; {advice}"));
    }
    warnings
}

/// Kubernetes sets these for each service whose name begins with `chitchat`.
fn is_from_kubernetes(name: &str, value: &str) -> bool {
    let has_port_number =
        name.split("_PORT_").skip(1).any(|rest| rest.starts_with(char::is_numeric));
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.ends_with("_PORT") && value.contains("://")
        || has_port_number
}
