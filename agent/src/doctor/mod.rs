//! `chitchat doctor`: finds problems with a node and its cluster, and suggests fixes.

mod agent;
mod blocking;
mod condition;
mod fallback;
mod families;
mod files;
mod network;
mod node;
mod views;

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use chitchat_admin::api::Nodes;
use clap::Args;
use hyper::Method;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

pub(crate) use agent::router;
use network::NodeFacts;
pub(crate) use network::has_listener;

use crate::client::{Client, Target, View};
use crate::config::paths::{DEFAULT_FILE, default_file};
use crate::config::{Config, ConfigError, Flags};
use crate::exit::Failure;
use crate::output::{self, Style, Table};

/// After this time, it says what it is waiting for.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// Diagnose problems with the local node and its cluster, and suggest fixes.
///
/// Checks the configuration, certificate, seeds, ports and clock, the running node, and whether
/// other nodes see the same members. Exits with code 1 if it finds a problem.
#[derive(Args)]
pub(crate) struct DoctorArgs {
    /// Configuration file to check [default: the running agent checks its own settings]
    #[arg(short, long, value_name = "FILE", env = "CHITCHAT_CONFIG", hide_env_values = true)]
    config: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// The severity of a finding, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Level {
    Fault,
    Warning,
    /// Could not be checked.
    Skipped,
    Good,
}

/// A check and its result.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Finding {
    level: Level,
    subject: String,
    /// The result and, unless it is good, how to fix it.
    text: String,
}

/// All findings so far.
#[derive(Debug, Default)]
struct Findings(Vec<Finding>);

impl Findings {
    fn add(&mut self, level: Level, subject: &'static str, text: impl ToString) {
        self.0.push(Finding { level, subject: subject.to_owned(), text: text.to_string() });
    }

    fn has_fault(&self, subject: &str) -> bool {
        self.0.iter().any(|finding| finding.level == Level::Fault && finding.subject == subject)
    }
}

pub(crate) async fn doctor(args: &DoctorArgs) -> Result<(), Failure> {
    let mut findings = Findings::default();
    {
        let mut examination = pin!(examine(args, &mut findings));
        if timeout(QUIET_TIME, &mut examination).await.is_err() {
            if std::io::stderr().is_terminal() {
                output::notice(&"waiting for hosts that do not respond …");
            }
            examination.await;
        }
    }

    let mut findings = findings.0;
    findings.sort_by_key(|finding| finding.level);
    if args.json {
        output::json(&findings)?;
    } else {
        print(&findings)?;
    }

    let faults = findings.iter().filter(|finding| finding.level == Level::Fault).count();
    match faults {
        0 => Ok(()),
        1 => Err(Failure::failed("found 1 problem")),
        _ => Err(Failure::failed(format!("found {faults} problems"))),
    }
}

async fn examine(args: &DoctorArgs, findings: &mut Findings) {
    let loaded = configuration(args).transpose();
    let mut config = loaded.as_ref().and_then(|loaded| loaded.as_ref().ok());
    let client = Client::new(&match config {
        Some(config) => args.target.or_socket(&config.admin.socket),
        None => args.target.clone(),
    });
    let nodes = members(&client).await;

    let ask_agent = async || {
        nodes.as_ref().ok()?;
        client.request_with_lookups::<Vec<Finding>>(Method::GET, agent::PATH).await.ok()
    };

    let mut has_agent_checked = false;
    // Prefer the agent's own check, because only it has its flags and environment variables.
    if args.config.is_none()
        && let Some(of_agent) = ask_agent().await
    {
        findings.0.extend(of_agent);
        (config, has_agent_checked) = (None, true);
    } else if let Some(loaded) = &loaded {
        let running = nodes.as_ref().ok().map(|nodes| (&*nodes.cluster_id, &*nodes.self_node_id));
        let (of_agent, ()) = tokio::join!(ask_agent(), examine_file(loaded, running, findings));

        // A good file must not hide that the agent runs with other settings, or without security.
        let mut of_agent = of_agent.unwrap_or_default();
        of_agent.retain(|finding| {
            matches!(&*finding.subject, agent::PENDING | agent::CREDENTIALS | "transport")
                && !findings.0.contains(finding)
        });
        findings.0.extend(of_agent);
    } else {
        let text = format!("{DEFAULT_FILE} does not exist; pass the agent's file with --config");
        findings.add(Level::Skipped, "configuration", text);
    }

    match nodes {
        Ok(nodes) => {
            families::examine(&client, findings).await;
            let problems = condition::examine(&client, has_agent_checked, findings).await;
            fallback::examine(&client, &nodes, findings).await;
            node::examine(&client, &problems, nodes, findings).await;
        }
        Err(error) => {
            findings.add(Level::Fault, "agent", error);
            if let Some(config) = config {
                network::examine_ports(config, findings);
            }
        }
    }
}

/// The members that the node has seen so far, with the keys that say where they serve HTTP.
async fn members(client: &Client) -> Result<Nodes, Failure> {
    // Over HTTP, a prefix is rejected if its keys are hidden.
    let path = if client.is_http() { "/v1/nodes" } else { "/v1/nodes?prefix=metrics-" };
    client.get_members(path, View::Partial).await
}

async fn examine_file(
    loaded: &Result<Config, ConfigError>,
    running: Option<(&str, &str)>,
    findings: &mut Findings,
) {
    examine_validity(loaded, running, findings);
    if let Ok(config) = loaded {
        files::examine(config, files::Examiner::Command, findings).await;
        examine_seeds(config, &NodeFacts::default(), findings).await;
    }
}

/// `running` has the cluster id and the node id of the agent, if one runs.
fn examine_validity(
    loaded: &Result<Config, ConfigError>,
    running: Option<(&str, &str)>,
    findings: &mut Findings,
) {
    let config = match loaded {
        Ok(config) => config,
        Err(error) => return findings.add(Level::Fault, "configuration", error),
    };
    findings.add(Level::Good, "configuration", "it is valid");
    let link = config.transport.link_limits();
    let value_limit = chitchat::__internal::value_limit_warning(config.node.protocol(), link);
    for warning in config.warnings.iter().chain(&value_limit) {
        findings.add(Level::Warning, "configuration", warning);
    }
    // If a running node has no peers, it reports the remaining warnings itself.
    for warning in chitchat::__internal::address_warnings(&config.node, running.is_some()) {
        findings.add(Level::Warning, "address", warning);
    }

    let configured = (config.node.cluster_id(), config.node.node_id());
    if let Some((cluster_id, node_id)) = running.filter(|running| *running != configured) {
        let text = format!(
            "running as node {node_id:?} in cluster {cluster_id:?}, but configured as {:?} in \
             {:?}; restart the agent",
            configured.1, configured.0
        );
        findings.add(Level::Fault, "agent", text);
    }
}

async fn examine_seeds(config: &Config, node: &NodeFacts, findings: &mut Findings) {
    if let Some(seeds) = network::examine_seeds(config, node, findings).await {
        families::examine_seeds(config, &seeds, findings);
    }
}

/// The configuration of this host's agent. `None` if there is none; another process may still run a
/// node.
fn configuration(args: &DoctorArgs) -> Result<Option<Config>, ConfigError> {
    let flags = Flags::from_environment();
    // Other commands read some variables too. An agent without a file needs at least one of these.
    let in_variables =
        ["tls.cert", "transport"].iter().any(|name| flags.0.settings.contains_key(name))
            || (flags.0.has_credentials() && flags.0.settings.contains_key("cluster"));
    if args.config.is_none() && default_file().is_none() && !in_variables {
        return Ok(None);
    }
    Config::load(args.config.as_deref(), &flags).map(Some)
}

fn print(findings: &[Finding]) -> Result<(), Failure> {
    let mut table = Table::default();
    for Finding { level, subject, text } in findings {
        let (style, level) = match level {
            Level::Fault => (Style::Bad, "fault"),
            Level::Warning => (Style::Warning, "warning"),
            Level::Skipped => (Style::Dim, "skipped"),
            Level::Good => (Style::Good, "good"),
        };
        let cells = [(style, level.to_owned()), (Style::Bold, subject.clone())];
        table.row(cells.into_iter().chain([(Style::Plain, text.clone())]));
    }
    table.print()
}
