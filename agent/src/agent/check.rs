//! `chitchat agent --check`: shows the effective configuration and where each setting comes from.

use chitchat::__internal::{address_warnings, value_limit_warning};
use serde::Serialize;

use super::credentials;
use crate::config::{Config, Origin, SECRET_VARIABLE, SETTINGS, StateDir};
use crate::exit::Failure;
use crate::output::{self, Style, Table};
use crate::state::Inspection;

#[derive(Serialize)]
struct Row<'a> {
    name: String,
    values: Vec<&'a str>,
    origin: String,
}

pub(super) fn run(config: &Config, json: bool) -> Result<(), Failure> {
    let warn = |warning: String| output::notice(&format!("warning: {warning}"));
    config.warnings.iter().cloned().for_each(warn);
    credentials::check(config, warn)?;
    let state = crate::state::check(config)?;
    state.warnings.iter().cloned().for_each(warn);
    // These are not among `config.warnings`, because a starting node logs them itself.
    let value_limit = value_limit_warning(config.node.protocol(), config.transport.link_limits());
    for warning in value_limit.into_iter().chain(address_warnings(&config.node, false)) {
        warn(warning);
    }

    let rows = rows(config, &state);
    if json {
        return output::json(&rows);
    }
    let mut table = Table::new(&["SETTING", "VALUE", "FROM"]);
    for Row { name, values, origin } in rows {
        let cells = [(Style::Bold, name), (Style::Plain, values.join(", ")), (Style::Dim, origin)];
        table.row(cells);
    }
    table.print()?;
    output::line(&Style::Good.paint("The configuration is valid."))
}

fn rows<'a>(config: &'a Config, state: &'a Inspection) -> Vec<Row<'a>> {
    let settings = SETTINGS.iter().filter_map(|setting| {
        let given = config.values.settings.get(setting.name)?;
        let origin = given.first().map(|given| given.origin.to_string()).unwrap_or_default();
        let values = given.iter().map(|given| &*given.text).collect();
        Some(Row { name: setting.name.to_owned(), values, origin })
    });
    let keys = config.values.keys.iter().map(|(key, given)| {
        let origin = &given.origin;
        let (values, origin) = match state.overridden.get(key) {
            None => (vec![&*given.text], origin.to_string()),
            Some(Some(value)) => {
                (vec![&**value], format!("a stored value, which overrides {origin}"))
            }
            Some(None) => (Vec::new(), format!("a stored deletion, which overrides {origin}")),
        };
        Row { name: format!("keys.{key}"), values, origin }
    });
    let secret = config.transport.tls().filter(|tls| tls.uses_secret_variable).map(|_| Row {
        name: "secret".to_owned(),
        values: vec!["(hidden)"],
        origin: SECRET_VARIABLE.to_owned(),
    });
    let state_dir = match &config.state_dir {
        StateDir::Default(Some(path)) => path.to_str().map(|path| Row {
            name: "state_dir".to_owned(),
            values: vec![path],
            origin: Origin::Default.to_string(),
        }),
        _ => None,
    };
    settings.chain(state_dir).chain(secret).chain(keys).collect()
}
