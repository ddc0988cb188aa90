//! The problems that involve handshakes, with real agents.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use chitchat::tls::{ClusterCa, IssueOptions, generate_secret};
use chitchat_test_support::detector::MAX_STALL;
use chitchat_test_support::ports::reserved_addr;
use tempfile::TempDir;

use super::displays::{Displays, Expected, Server};
use crate::agent::{Agent, detecting};
use crate::process::without_privileges;

pub(super) const SECRET: &str = "--secret-file=secret";

pub(super) fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("the mode is set");
}

pub(super) fn folder_with(secret: &str) -> TempDir {
    let folder = crate::short_folder();
    fs::write(folder.path().join("secret"), secret).expect("written");
    folder
}

/// Starts an agent for which permissions count, and which can use all files in its folder.
pub(super) fn start(node: &str, folder: TempDir, args: &[&str]) -> Agent {
    set_mode(folder.path(), 0o777);
    for file in fs::read_dir(&folder).expect("a folder") {
        set_mode(&file.expect("a file").path(), 0o644);
    }

    let mut command = without_privileges(["agent", "--json", "--cluster=test", "--node", node]);
    command.args(["--admin-socket=admin.sock"]);
    command.args(["--admin-http=127.0.0.1:0", "--gossip-interval=50ms", &detecting()]);
    if !args.contains(&"--config") {
        command.args(["--config=/dev/null", "--state-dir=state"]);
    }
    command.env("CHITCHAT_LISTEN", "127.0.0.1:0").args(args).current_dir(&folder);
    Agent::start_command(&mut command, folder)
}

pub(super) fn server(agent: &Agent) -> Server {
    let url = format!("http://{}/", agent.started["http"].as_str().expect("an address"));
    Server { url, flag: format!("--socket={}", agent.socket().display()) }
}

fn with_short_lived_certificate() -> Agent {
    let (folder, now) = (crate::short_folder(), SystemTime::now());
    let options = IssueOptions::new("a").validity(now - Duration::from_hours(1), now + MAX_STALL);
    let issued = ClusterCa::generate("test").and_then(|ca| ca.issue_with(options));
    issued.expect("a certificate").write_pem_files(&folder).expect("written");
    start("a", folder, &["--tls-ca=ca.pem", "--tls-cert=cert.pem", "--tls-key=key.pem"])
}

pub(super) async fn check(displays: &mut Displays) {
    let ready_with = |problem| Expected { is_ready: true, problem, causes: &[] };
    let expiring = with_short_lived_certificate();
    let [secret, other] = [(); 2].map(|()| generate_secret().expect("a secret"));
    let listen = format!("--listen={}", reserved_addr());

    let a = start("a", folder_with(&secret), &[SECRET]);
    let b = start("b", folder_with(&secret), &[SECRET, &listen, "--seeds", a.addr()]);
    a.until_alive(2);

    drop(b);
    let _b = start("b", folder_with(&other), &[SECRET, &listen]);
    let causes = &[("b", "rejected")];
    displays.agree(&server(&a), Expected { causes, ..ready_with(Some("rejected")) }).await;

    displays.agree(&server(&expiring), ready_with(Some("expired"))).await;
}
