//! `chitchat cert show`: checks a certificate as peers do.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use chitchat::tls::{
    DEFAULT_SAN_TEMPLATE, IdentityError, PeerRole, SanTemplate, TlsConfig, generate_secret,
};
use clap::Args;
use rustls_pki_types::CertificateDer;
use serde::Serialize;
use x509_parser::prelude::{GeneralName, X509Certificate};

use crate::exit::Failure;
use crate::output::{self, Style, Table};

/// Inspect a certificate and verify it the way a peer would.
///
/// Exits with code 1 if peers would reject it.
#[derive(Args)]
pub(super) struct ShowArgs {
    /// PEM file with the certificate and any intermediate certificates.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// PEM file with the CAs that the peers trust [default: ca.pem next to the certificate]
    #[arg(long, value_name = "FILE", env = "CHITCHAT_TLS_CA", hide_env_values = true)]
    ca: Option<PathBuf>,
    /// Expected cluster id [default: the one in the certificate]
    #[arg(long, value_name = "ID", env = "CHITCHAT_CLUSTER", hide_env_values = true)]
    cluster: Option<String>,
    /// Expected node id [default: any]
    #[arg(long, value_name = "ID", env = "CHITCHAT_NODE", hide_env_values = true)]
    node: Option<String>,
    /// Template for the subject alternative name that identifies a node.
    #[arg(long, value_name = "URI", env = "CHITCHAT_TLS_SAN_TEMPLATE", hide_env_values = true,
          default_value = DEFAULT_SAN_TEMPLATE)]
    san_template: SanTemplate,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// The certificate's content, and whether peers accept it.
#[derive(Serialize)]
struct Report {
    accepted: bool,
    /// Why peers reject it, and how to fix it.
    #[serde(skip_serializing_if = "Option::is_none")]
    rejection: Option<String>,
    cluster_id: Option<String>,
    node_id: Option<String>,
    uris: Vec<String>,
    /// Each behind `DNS:`, as in a template.
    dns_names: Vec<String>,
    issuer: String,
    serial: String,
    not_before: String,
    not_after: String,
    /// Negative if it has expired.
    days_left: i64,
}

pub(super) fn run(args: &ShowArgs) -> Result<(), Failure> {
    let chain = certificates(&args.file)?;
    let ca = args.ca.clone().unwrap_or_else(|| args.file.with_file_name("ca.pem"));
    if args.ca.is_none() && !ca.exists() {
        return Err(Failure::usage(format!(
            "{} does not exist; use --ca to specify the CAs that peers trust",
            ca.display()
        )));
    }
    let (_, certificate) = x509_parser::parse_x509_certificate(&chain[0]).map_err(|error| {
        Failure::usage(format!("{} has no readable certificate: {error}", args.file.display()))
    })?;
    let report = report(args, &certificate, &chain, &ca)?;
    if args.json {
        output::json(&report)?;
    } else {
        print(args, &ca, &report)?;
    }
    match report.rejection {
        None => Ok(()),
        Some(reason) => Err(Failure::failed(format!("peers reject it: {reason}"))),
    }
}

/// Returns at least one certificate.
fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, Failure> {
    chitchat::tls::__internal::read_certificates(file).map_err(Failure::usage)
}

fn report(
    args: &ShowArgs,
    certificate: &X509Certificate<'_>,
    chain: &[CertificateDer<'static>],
    ca: &Path,
) -> Result<Report, Failure> {
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.iter().flat_map(|names| &names.value.general_names);
    let mut uris = Vec::new();
    let mut dns_names = Vec::new();
    for name in names {
        match name {
            GeneralName::URI(uri) => uris.push((*uri).to_owned()),
            GeneralName::DNSName(name) => dns_names.push(format!("DNS:{name}")),
            _ => {}
        }
    }

    // If several names match the template, prefer one of the requested cluster.
    let named =
        uris.iter().chain(&dns_names).filter_map(|san| args.san_template.parse_san(san).ok());
    let named = named.min_by_key(|names| names.cluster_id != args.cluster);
    let (named_cluster, node_id) =
        named.map_or((None, None), |names| (names.cluster_id, Some(names.node_id)));

    let cluster = args.cluster.clone().or_else(|| named_cluster.clone());
    // Without a cluster in its name, the certificate is rejected in any cluster.
    let cluster = cluster.unwrap_or_else(|| "cluster".to_owned());
    let rejection = check_as_peer(args, &cluster, chain, ca)?;

    let time = |seconds: i64| {
        let since = Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
        // Unlike a `Timestamp`, this reaches the end of 9999, which stands for no expiry.
        let at = jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0).saturating_add(since);
        format!("{at}Z")
    };
    let validity = certificate.validity();
    let now = x509_parser::time::ASN1Time::now().timestamp();
    Ok(Report {
        accepted: rejection.is_none(),
        rejection: rejection.map(|error| error.to_string()),
        cluster_id: named_cluster,
        node_id,
        uris,
        dns_names,
        issuer: certificate.issuer().to_string(),
        serial: certificate.raw_serial_as_string(),
        not_before: time(validity.not_before.timestamp()),
        not_after: time(validity.not_after.timestamp()),
        days_left: (validity.not_after.timestamp() - now).div_euclid(86_400),
    })
}

/// Checks the certificate in both roles, dialler and listener. `None`: both are accepted.
fn check_as_peer(
    args: &ShowArgs,
    cluster: &str,
    chain: &[CertificateDer<'static>],
    ca: &Path,
) -> Result<Option<IdentityError>, Failure> {
    let peer = TlsConfig::builder().ca_file(ca).san_template(args.san_template.to_string());
    // The simulated peer needs a certificate too; its content does not matter.
    let peer = peer.secret(generate_secret().map_err(Failure::failed)?).build();
    let peer = peer.and_then(|tls| tls.bind(cluster, "peer")).map_err(Failure::usage)?;
    let check =
        |role| peer.current().authorize(chain, role, SystemTime::now(), args.node.as_deref()).err();
    Ok(check(PeerRole::Listener).or_else(|| check(PeerRole::Dialler)))
}

fn print(args: &ShowArgs, ca: &Path, report: &Report) -> Result<(), Failure> {
    let mut table = Table::default();
    let mut row = |name: &str, text: String| {
        table.row([(Style::Dim, name.to_owned()), (Style::Plain, text)]);
    };
    let node = match (&report.node_id, &report.cluster_id) {
        (Some(node), Some(cluster)) => format!("{node} of cluster {cluster}"),
        (Some(node), None) => node.clone(),
        _ => "none".to_owned(),
    };
    row("node", node);
    row("names", [&report.uris[..], &report.dns_names].concat().join(", "));
    let left = match report.days_left {
        days if days < 0 => "expired".to_owned(),
        days => format!("{days} days left"),
    };
    row("valid", format!("{} to {}, {left}", report.not_before, report.not_after));
    row("issuer", report.issuer.clone());
    row("serial", report.serial.clone());
    table.print()?;
    if report.accepted {
        let cluster = args.cluster.as_ref().or(report.cluster_id.as_ref());
        let cluster = cluster.map_or(String::new(), |id| format!(" of cluster {id}"));
        let text = format!("Peers{cluster} that trust {} accept it.", ca.display());
        output::line(&Style::Good.paint(&output::printable(&text)))?;
    }
    Ok(())
}
