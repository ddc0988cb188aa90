//! Checks the certificate and key files, and the state folder.

use std::fs::Metadata;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::SystemTime;

use chitchat::tls::__internal::{is_limited_by_ca, renewal_margin};
use rustix::fs::{StatVfsMountFlags, statvfs};

use super::{Findings, Level, blocking};
use crate::config::{Config, StateDir, TlsFiles};
use crate::output::brief;
use crate::ownership;

/// The process that runs the checks. The command may run as another user than the agent.
#[derive(Clone, Copy)]
pub(super) enum Examiner {
    Agent,
    Command,
}

pub(super) async fn examine(config: &Config, examiner: Examiner, findings: &mut Findings) {
    type Check = fn(&Config, Examiner, &mut Findings);
    let checks: [(_, Check); 2] = [
        ("certificate", examine_credentials),
        ("state", |config, _, findings| examine_state(config, findings)),
    ];
    for (subject, check) in checks {
        let config = config.clone();
        let check = move || {
            let mut found = Findings::default();
            check(&config, examiner, &mut found);
            found
        };
        let found = read(subject, check, findings).await.unwrap_or_default();
        findings.0.extend(found.0);
    }
}

/// Runs a check that uses files. If it hangs or cannot run, that is a finding.
pub(super) async fn read<T: Send + 'static>(
    subject: &'static str,
    check: impl FnOnce() -> T + Send + 'static,
    findings: &mut Findings,
) -> Option<T> {
    let text = match blocking::run(check).await {
        Some(Ok(result)) => return Some(result),
        Some(Err(error)) => error.to_string(),
        None => format!("timed out after {}; check the file system", brief(blocking::PATIENCE)),
    };
    findings.add(Level::Fault, subject, text);
    None
}

fn examine_credentials(config: &Config, examiner: Examiner, findings: &mut Findings) {
    let Some(files) = config.transport.tls() else {
        let text = format!(
            "{:?} has no authentication; use quic, auto or tcp-tls unless you trust the whole \
             network",
            config.transport.name()
        );
        return findings.add(Level::Warning, "transport", text);
    };
    examine_certificate(config, files, findings);
    for path in &files.private {
        // Unreadable files have already been reported.
        let Ok(file) = path.metadata() else { continue };
        if file.permissions().mode() & 0o007 != 0 {
            let remedy = how_to_protect(path, &file, examiner);
            let text = format!("every user of this host can read {}; {remedy}", path.display());
            findings.add(Level::Fault, "key", text);
        }
    }
}

/// How to take a file away from other users, without locking out the agent.
fn how_to_protect(path: &Path, file: &Metadata, examiner: Examiner) -> String {
    if is_on_read_only_volume(path, file) {
        return "it is on a read-only volume, so set that volume's mode to 0440 and its group to the \
                agent's (in Kubernetes, `defaultMode` and `fsGroup`), or change the file on the host"
            .to_owned();
    }

    let path = path.display();
    let chmod = format!("chmod o-rwx {path}");
    match examiner {
        Examiner::Agent if ownership::is_foreign(file) => {
            let user = rustix::process::geteuid().as_raw();
            format!("the agent runs as user {user}, so run `chown {user} {path} && {chmod}`")
        }
        Examiner::Agent => format!("run `{chmod}`"),
        Examiner::Command => format!("make sure that the agent's user owns it, and run `{chmod}`"),
    }
}

/// The root file system does not count, because systemd makes it read-only for the service alone.
fn is_on_read_only_volume(path: &Path, file: &Metadata) -> bool {
    let is_read_only =
        statvfs(path).is_ok_and(|volume| volume.f_flag.contains(StatVfsMountFlags::RDONLY));
    is_read_only && Path::new("/").metadata().is_ok_and(|root| root.dev() != file.dev())
}

fn examine_state(config: &Config, findings: &mut Findings) {
    let state = match crate::state::check(config) {
        Ok(state) => state,
        Err(error) => return findings.add(Level::Fault, "state", error),
    };

    let is_configured = matches!(config.state_dir, StateDir::Configured(_));
    if is_configured && state.warnings.is_empty() {
        findings.add(Level::Good, "state", "the directory is writable");
    }
    if let Some(overridden) = state.describe_overridden() {
        findings.add(Level::Good, "state", overridden);
    }
    for warning in state.warnings {
        findings.add(Level::Warning, "state", warning);
    }
}

fn examine_certificate(config: &Config, files: &TlsFiles, findings: &mut Findings) {
    let warn = |warning| findings.add(Level::Warning, "certificate", warning);
    let credentials = match files.check(&config.node, warn) {
        Ok(node) => node.current(),
        Err(error) => return findings.add(Level::Fault, "certificate", error),
    };
    let Some(cert) = &files.cert else {
        return findings.add(Level::Good, "certificate", "from a shared secret; it never expires");
    };
    let left = credentials.not_after().duration_since(SystemTime::now()).unwrap_or_default();
    let lifetime =
        credentials.not_after().duration_since(credentials.not_before()).unwrap_or_default();
    let left_in_words = brief(left);
    if left >= renewal_margin(lifetime) {
        findings.add(Level::Good, "certificate", format!("valid for {left_in_words}"));
    } else if !is_limited_by_ca(&credentials) {
        // Otherwise the check above has warned about the CA.
        let text = format!(
            "{} expires in {left_in_words}; replace the file (no restart is needed)",
            cert.display()
        );
        findings.add(Level::Warning, "certificate", text);
    }
}
