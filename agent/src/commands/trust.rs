//! `chitchat trust`: shows or awaits the state of a rotation.

use std::time::Duration;

use chitchat_admin::api::{Authority, NodeCondition, ProblemKind, Trust};
use clap::Args;
use tokio::time::{Instant, sleep};

use crate::client::{Client, Target};
use crate::exit::Failure;
use crate::output::{self, Style, Table};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// After this time, the command says what it is waiting for.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// The length of a secret's id, in hexadecimal digits.
const SECRET_ID_LEN: usize = 8;
/// The length of the part of a fingerprint that nodes announce: eight bytes with colons.
const FINGERPRINT_LEN: usize = 23;

/// Show how many live nodes trust and use each CA or secret, or wait for a step of a rotation.
///
/// With --trusted or --unused, the command waits until this node has caught up, and the condition
/// holds for every live node. Nodes that are dead or have left do not count, and are named in a
/// warning.
#[derive(Args)]
pub(crate) struct TrustArgs {
    /// Wait until every live node trusts the CA or secret with this id.
    #[arg(long, value_name = "ID")]
    trusted: Option<String>,
    /// Wait until no live node has a certificate from the CA or secret with this id. Exits with
    /// code 4 if no live node trusts it either, because the id is then probably wrong.
    ///
    /// Run this on each node, for every CA that you will drop from it. A certificate counts only for
    /// the nearest trusted CA of its chain, not for the root above that.
    #[arg(long, value_name = "ID")]
    unused: Option<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// What the command waits for, as normalized ids.
struct Goal {
    trusted: Option<String>,
    unused: Option<String>,
}

pub(crate) async fn trust(args: &TrustArgs) -> Result<(), Failure> {
    let trusted = args.trusted.as_deref().map(parse_id).transpose()?;
    let unused = args.unused.as_deref().map(parse_id).transpose()?;

    let client = Client::new(&args.target);
    let trust = if trusted.is_some() || unused.is_some() {
        wait(&client, &Goal { trusted, unused }).await?
    } else {
        client.get("/v1/trust").await?
    };

    if !trust.absent_nodes.is_empty() {
        output::notice(&format!(
            "warning: these nodes are dead or have left, and were not counted; update them before \
             they return: {}",
            trust.absent_nodes.join(", ")
        ));
    }
    if args.json { output::json(&trust) } else { print(&trust) }
}

/// Also accepts the whole output of `openssl x509 -fingerprint -sha256`.
///
/// The error does not repeat the text, which may be a secret instead of its id.
fn parse_id(text: &str) -> Result<String, Failure> {
    let is_hex =
        |text: &str, len| text.len() == len && text.bytes().all(|it| it.is_ascii_hexdigit());
    let text = text.trim();
    let id = text.rsplit_once('=').map_or(text, |(_, id)| id).trim_start_matches("secret ");

    let fingerprint = id.get(..FINGERPRINT_LEN).filter(|_| id.split(':').all(|it| is_hex(it, 2)));
    match fingerprint {
        Some(fingerprint) => Ok(fingerprint.to_ascii_uppercase()),
        None if is_hex(id, SECRET_ID_LEN) => Ok(id.to_ascii_lowercase()),
        None => Err(Failure::usage(
            "the id is neither that of a secret nor the fingerprint of a CA; copy it from the \
             output of `chitchat trust`",
        )),
    }
}

async fn wait(client: &Client, goal: &Goal) -> Result<Trust, Failure> {
    let quiet_until = Instant::now() + QUIET_TIME;
    let mut explained = String::new();
    loop {
        let obstacle = match incomplete_view(&client.get("/v1/condition").await?) {
            Some(obstacle) => obstacle,
            None => {
                let trust = client.get("/v1/trust").await?;
                let Some(obstacle) = goal.obstacle(&trust)? else { return Ok(trust) };
                obstacle
            }
        };

        if Instant::now() >= quiet_until && obstacle != explained {
            output::notice(&format!("waiting: {obstacle}"));
            explained = obstacle;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns why the node may not know all members, even as dead ones.
fn incomplete_view(condition: &NodeCondition) -> Option<String> {
    use ProblemKind::{Alone, Clock, Duplicate, Joining, Rejected, Stopped};

    let hides_members =
        |kind| matches!(kind, Alone | Clock | Duplicate | Joining | Rejected | Stopped);
    match condition.problems.iter().find(|problem| hides_members(problem.kind)) {
        Some(problem) => Some(problem.to_string()),
        None if condition.caught_up => None,
        None => Some("this node has not caught up with its cluster".to_owned()),
    }
}

impl Goal {
    /// Returns what is still missing, or an error if waiting cannot help.
    fn obstacle(&self, trust: &Trust) -> Result<Option<String>, Failure> {
        if trust.authorities.is_empty() {
            return Err(Failure::failed(
                "no live node has a secret or a certificate; use a transport with TLS",
            ));
        }

        let users = self.unused.as_deref().map(|id| users_of(id, trust)).transpose()?.flatten();
        Ok(self.trusted.as_deref().and_then(|id| distrust_of(id, trust)).or(users))
    }
}

/// A member can announce a CA that has the id of a secret, so there may be several.
fn with_id<'a>(id: &'a str, trust: &'a Trust) -> impl Iterator<Item = &'a Authority> {
    trust.authorities.iter().filter(move |authority| authority.id == id)
}

fn distrust_of(id: &str, trust: &Trust) -> Option<String> {
    let Some(authority) = with_id(id, trust).max_by_key(|authority| authority.trusted_by) else {
        return Some(format!("no live node trusts {id} yet, among the 16 CAs that each announces"));
    };

    let missing = trust.live_nodes.saturating_sub(authority.trusted_by);
    let names = named(&authority.some_distrusting, missing);
    (missing > 0).then(|| format!("{} is not trusted by {names}", authority.name))
}

fn users_of(id: &str, trust: &Trust) -> Result<Option<String>, Failure> {
    let Some(authority) = with_id(id, trust).max_by_key(|authority| authority.used_by) else {
        return Err(Failure::not_found(format!(
            "no live node trusts or uses {id}; compare the id with the output of `chitchat trust`"
        )));
    };

    let names = named(&authority.some_using, authority.used_by);
    Ok(match (authority.used_by, trust.unknown_issuers) {
        (0, 0) => None,
        (0, unknown) => Some(format!("{unknown} of the live nodes do not say what they use")),
        _ => Some(format!("{} is used by {names}", authority.name)),
    })
}

/// Such as `a, b, c and 4 more`.
fn named(some: &[String], count: usize) -> String {
    match count.saturating_sub(some.len()) {
        0 => some.join(", "),
        more => format!("{} and {more} more", some.join(", ")),
    }
}

fn print(trust: &Trust) -> Result<(), Failure> {
    let mut table = Table::new(&["ID", "NAME", "TRUSTED BY", "USED BY"]);
    let share = |count| (Style::Plain, format!("{count} of {}", trust.live_nodes));
    for authority in &trust.authorities {
        table.row([
            (Style::Bold, authority.id.clone()),
            (Style::Plain, authority.name.clone()),
            share(authority.trusted_by),
            share(authority.used_by),
        ]);
    }

    if !trust.authorities.is_empty() {
        table.print()?;
    }
    output::line(&output::printable(&format!("{}.", trust.advice)))
}
