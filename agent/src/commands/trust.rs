//! `chitchat trust`: shows or awaits the state of a rotation.

use std::time::Duration;

use chitchat::protocol::__internal::MAX_TRUST_ANCHORS;
use chitchat_admin::__internal::incomplete_view;
use chitchat_admin::api::{Authority, Trust};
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
/// The length of a SHA-256 fingerprint, and of the part that nodes announce, in hexadecimal digits.
const SHA_256_LEN: usize = 64;
const CA_ID_LEN: usize = 16;
/// What `openssl x509 -fingerprint` prints by default.
const SHA_1_LEN: usize = 40;

/// Show how many live nodes trust and use each CA or secret, or wait for a step of a rotation.
///
/// With --trusted or --unused, the command waits until this node is in contact with its cluster,
/// and the condition holds for every live node. Nodes that are dead or have left do not count, and
/// are named in a warning. If all others are dead, it waits until you run `chitchat forget`.
#[derive(Args)]
pub(crate) struct TrustArgs {
    /// Wait until every live node trusts the CA or secret with this id.
    #[arg(long, value_name = "ID")]
    trusted: Option<String>,
    /// Wait until no live node has a certificate from the CA or secret with this id. Exits with
    /// code 4 if no live node trusts it either, because the id is then probably wrong.
    ///
    /// Run this on each node, for every CA that you will drop from it. A root is in use while an
    /// intermediate CA below it is.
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
    let awaits_step = trusted.is_some() || unused.is_some();
    let trust = if awaits_step {
        wait(&client, &Goal { trusted, unused }).await?
    } else {
        client.get("/v1/trust").await?
    };

    // The result of a wait says nothing about any absent node.
    let to_update = trust.nodes_to_update.as_ref().filter(|_| !awaits_step);
    let to_update = to_update.unwrap_or(&trust.absent_nodes);
    if !to_update.is_empty() {
        output::notice(&format!(
            "warning: these nodes are dead or have left, and were not counted; update them before \
             they return: {}",
            to_update.join(", ")
        ));
    }
    if args.json { output::json(&trust) } else { print(&trust) }
}

/// Also accepts the whole output of `openssl x509 -fingerprint -sha256`.
///
/// No message repeats the text, which may be a secret instead of its id.
fn parse_id(text: &str) -> Result<String, Failure> {
    let text = text.trim();
    let id = text.rsplit_once('=').map_or(text, |(_, id)| id).trim_start_matches("secret ");
    let digits = id.replace(':', "");
    let is_hex = digits.bytes().all(|digit| digit.is_ascii_hexdigit());

    match digits.len() {
        SECRET_ID_LEN if is_hex && digits == id => Ok(digits.to_ascii_lowercase()),
        CA_ID_LEN | SHA_256_LEN if is_hex => {
            let bytes = (0..CA_ID_LEN).step_by(2).map(|at| &digits[at..at + 2]);
            Ok(Vec::from_iter(bytes).join(":").to_ascii_uppercase())
        }
        SHA_1_LEN if is_hex => Err(Failure::usage(
            "the id is a SHA-1 fingerprint; use that of `openssl x509 -noout -fingerprint -sha256`",
        )),
        _ => Err(Failure::usage(
            "the id is neither that of a secret nor the fingerprint of a CA; copy it from the \
             output of `chitchat trust`",
        )),
    }
}

async fn wait(client: &Client, goal: &Goal) -> Result<Trust, Failure> {
    let quiet_until = Instant::now() + QUIET_TIME;
    let mut explained = String::new();
    loop {
        let obstacle = match complete_summary(client).await? {
            Ok(trust) => match goal.obstacle(&trust)? {
                Some(obstacle) => obstacle,
                None => return Ok(trust),
            },
            Err(obstacle) => obstacle,
        };

        if Instant::now() >= quiet_until && obstacle != explained {
            output::notice(&format!("waiting: {obstacle}"));
            explained = obstacle;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the summary, or why it may leave out nodes that are running.
async fn complete_summary(client: &Client) -> Result<Result<Trust, String>, Failure> {
    let obstacle = async || Ok::<_, Failure>(incomplete_view(&client.get("/v1/condition").await?));
    if let Some(obstacle) = obstacle().await? {
        return Ok(Err(obstacle));
    }

    let trust = client.get("/v1/trust").await?;
    // The node may have lost its peers between the two requests.
    Ok(obstacle().await?.map_or(Ok(trust), Err))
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
        let missing = "no live node trusts this id yet; expired and revoked CAs do not count";
        return unknown_trust(trust.full_lists).or(Some(missing.to_owned()));
    };

    match trust.live_nodes.saturating_sub(authority.trusted_by + authority.trust_unknown) {
        0 => unknown_trust(authority.trust_unknown),
        count => {
            let names = named(&authority.some_distrusting, count);
            Some(format!("{} is not trusted by {names}", authority.name))
        }
    }
}

/// For nodes that do not announce a CA, but may have had no room for it.
fn unknown_trust(count: usize) -> Option<String> {
    (count > 0).then(|| {
        format!(
            "it is unknown whether {count} of the live nodes trust this id, because they announce \
             only {MAX_TRUST_ANCHORS} CAs; remove some from their CA files"
        )
    })
}

fn users_of(id: &str, trust: &Trust) -> Result<Option<String>, Failure> {
    let Some(authority) = with_id(id, trust).max_by_key(|authority| authority.used_by) else {
        let error = "no live node trusts or uses this id; compare the id with the output of \
                     `chitchat trust`";
        return unknown_trust(trust.full_lists).map(Some).ok_or_else(|| Failure::not_found(error));
    };

    let names = named(&authority.some_using, authority.used_by);
    Ok(match (authority.used_by, trust.unknown_issuers) {
        (0, 0) => None,
        (0, unknown) => Some(format!(
            "{unknown} of the live nodes do not say what they use, or use a CA that is not in this \
             node's CA file; give all nodes the same file"
        )),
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
