//! The development CA on disk, and the certificates that it issues.

use std::path::{Component, Path, PathBuf};
use std::time::{Duration, SystemTime};

use chitchat::tls::{CaError, CaOptions, ClusterCa, DEFAULT_SAN_TEMPLATE, IssueOptions};
use clap::Args;
use serde::Serialize;

use crate::config::parse::duration;
use crate::exit::Failure;
use crate::output;

/// For hosts whose clocks are slow.
const BACKDATED: Duration = Duration::from_hours(1);

/// Create a CA for development. Its private key is stored unencrypted.
///
/// Writes ca.pem, which every node needs, and ca-key.pem, which must not be copied to nodes.
#[derive(Args)]
pub(super) struct CaArgs {
    /// Output directory.
    #[arg(value_name = "DIR", default_value = ".")]
    folder: PathBuf,
    /// Cluster id.
    #[arg(long, value_name = "ID", env = "CHITCHAT_CLUSTER", hide_env_values = true)]
    cluster: String,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Issue node certificates, each in a directory named after its node.
#[derive(Args)]
pub(super) struct IssueArgs {
    /// Node ids.
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
    /// Cluster id.
    #[arg(long, value_name = "ID", env = "CHITCHAT_CLUSTER", hide_env_values = true)]
    cluster: String,
    /// Directory that contains ca.pem and ca-key.pem.
    #[arg(long, value_name = "DIR", default_value = ".")]
    ca: PathBuf,
    /// Directory in which to create the node directories.
    #[arg(long, value_name = "DIR", default_value = ".")]
    to: PathBuf,
    /// Add DNS names or IP addresses to each certificate, for clients such as curl.
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',')]
    hosts: Vec<String>,
    /// How long the certificates are valid.
    #[arg(long, value_name = "TIME", default_value = "365d", value_parser = duration)]
    valid: Duration,
    /// Template for the subject alternative name that identifies a node.
    #[arg(long, value_name = "URI", env = "CHITCHAT_TLS_SAN_TEMPLATE", hide_env_values = true,
          default_value = DEFAULT_SAN_TEMPLATE)]
    san_template: String,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// The files of a new CA.
#[derive(Serialize)]
struct NewCa {
    ca: PathBuf,
    key: PathBuf,
}

/// The files of a new certificate.
#[derive(Serialize)]
struct Issued<'a> {
    node_id: &'a str,
    ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
}

pub(super) fn make_ca(args: &CaArgs) -> Result<(), Failure> {
    let folder = &args.folder;
    if let Some(present) =
        ["ca-key.pem", "ca.pem"].map(|name| folder.join(name)).iter().find(|it| it.exists())
    {
        return Err(Failure::failed(format!(
            "{} exists, and nodes may rely on it; choose another directory",
            present.display()
        )));
    }

    let ca = ClusterCa::generate(&args.cluster).map_err(Failure::failed)?;
    ca.write_pem_files(folder).map_err(Failure::failed)?;

    let files = NewCa { ca: folder.join("ca.pem"), key: folder.join("ca-key.pem") };
    if args.json {
        return output::json(&files);
    }
    output::line(&format!("{}  for the nodes of {}", files.ca.display(), args.cluster))?;
    output::line(&format!("{}  issues certificates: keep it off the nodes", files.key.display()))
}

pub(super) fn issue(args: &IssueArgs) -> Result<(), Failure> {
    let folders: Vec<PathBuf> =
        args.nodes.iter().map(|node| folder_of(&args.to, node)).collect::<Result<_, _>>()?;
    let options = CaOptions::default().san_template(&args.san_template);
    let ca = ClusterCa::read_pem_files(&args.cluster, &args.ca, options).map_err(unusable_ca)?;

    let now = SystemTime::now();
    let issue_to = |node: &String| {
        let options = IssueOptions::new(node).validity(now - BACKDATED, now + args.valid);
        ca.issue_with(options.hosts(&args.hosts)).map_err(|error| match error {
            CaError::BadHost { .. } => Failure::usage(error.to_string()),
            _ => Failure::failed(error),
        })
    };
    // No file is replaced unless all certificates can be issued.
    let certificates: Vec<_> = args.nodes.iter().map(issue_to).collect::<Result<_, _>>()?;

    let mut issued = Vec::new();
    for (certificate, folder) in certificates.iter().zip(folders) {
        let node = certificate.node_id();
        let files = certificate.write_pem_files(folder).map_err(Failure::failed)?;
        if !args.json {
            output::line(&format!(
                "{}  for {node}, with key.pem and ca.pem in the same directory",
                files.cert.display()
            ))?;
        }
        issued.push(Issued { node_id: node, ca: files.ca, cert: files.cert, key: files.key });
    }

    if args.json { output::json(&issued) } else { Ok(()) }
}

/// Explains why the CA cannot be loaded, with a single remedy.
fn unusable_ca(error: CaError) -> Failure {
    let problem = match &error {
        CaError::File { path, .. } if matches!(path.try_exists(), Ok(false)) => {
            format!("{} does not exist", path.display())
        }
        _ => error.to_string(),
    };

    let has_remedy = problem.contains("; ");
    if has_remedy {
        return Failure::failed(problem);
    }
    Failure::failed(format!(
        "{problem}; create a CA with `chitchat cert ca`, or specify its directory with --ca"
    ))
}

/// A node id can be any text, but must not be used as a path to another folder.
fn folder_of(parent: &Path, node: &str) -> Result<PathBuf, Failure> {
    let mut parts = Path::new(node).components();
    match (parts.next(), parts.next()) {
        (Some(Component::Normal(_)), None) => Ok(parent.join(node)),
        _ => Err(Failure::usage(format!(
            "cannot create a directory named {node:?}; choose a node id without slashes"
        ))),
    }
}
