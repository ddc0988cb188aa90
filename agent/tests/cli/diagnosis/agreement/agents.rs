//! The problems that involve files or handshakes, with real agents.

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

const SECRET: &str = "--secret-file=secret";

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("the mode is set");
}

fn folder_with(secret: &str) -> TempDir {
    let folder = crate::short_folder();
    fs::write(folder.path().join("secret"), secret).expect("written");
    folder
}

/// Starts an agent for which permissions count, and which can use all files in its folder.
fn start(node: &str, folder: TempDir, args: &[&str]) -> Agent {
    set_mode(folder.path(), 0o777);
    for file in fs::read_dir(&folder).expect("a folder") {
        set_mode(&file.expect("a file").path(), 0o644);
    }

    let mut command = without_privileges(["agent", "--json", "--cluster=test", "--node", node]);
    command.args(["--config=/dev/null", "--admin-socket=admin.sock", "--state-dir=state"]);
    command.args(["--admin-http=127.0.0.1:0", "--gossip-interval=50ms", &detecting()]);
    command.env("CHITCHAT_LISTEN", "127.0.0.1:0").args(args).current_dir(&folder);
    Agent::start_command(&mut command, folder)
}

fn server(agent: &Agent) -> Server {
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
    a.run(&["set", "k", "v"]).success();
    let [secret_file, state] = ["secret", "state"].map(|name| a.socket().with_file_name(name));

    fs::write(&secret_file, "too short").expect("written");
    set_mode(&state, 0o555);
    for problem in ["credentials", "storage"] {
        displays.agree(&server(&a), ready_with(Some(problem))).await;
    }
    fs::write(&secret_file, &secret).expect("written");
    set_mode(&state, 0o700);
    displays.agree(&server(&a), ready_with(None)).await;

    drop(b);
    let _b = start("b", folder_with(&other), &[SECRET, &listen]);
    let causes = &[("b", "rejected")];
    displays.agree(&server(&a), Expected { causes, ..ready_with(Some("rejected")) }).await;

    displays.agree(&server(&expiring), ready_with(Some("expired"))).await;
}
