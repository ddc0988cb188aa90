//! Files that break while an agent runs, and that it needs for its next start.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::PathBuf;

use chitchat::tls::{ClusterCa, generate_secret};
use chitchat_test_support::wait::block_until;

use super::agents::{SECRET, folder_with, server, set_mode, start};
use super::displays::Displays;
use crate::agent::Agent;
use crate::process::without_privileges;

/// A way to break a file.
#[derive(Clone, Copy)]
enum Damage<'a> {
    Mode(u32),
    OwnedByRoot,
    Missing,
    Content(&'a str),
}

impl Damage<'_> {
    /// Returns the function that repairs the file.
    fn apply(self, file: PathBuf) -> Box<dyn FnOnce()> {
        let before = file.metadata().expect("it exists");
        match self {
            Damage::Mode(mode) => {
                set_mode(&file, mode);
                Box::new(move || set_mode(&file, before.mode()))
            }
            Damage::OwnedByRoot => {
                chown(&file, Some(0), None).expect("changed");
                Box::new(move || chown(&file, Some(before.uid()), None).expect("changed"))
            }
            Damage::Missing => {
                let moved = file.with_extension("moved");
                fs::rename(&file, &moved).expect("moved");
                Box::new(move || fs::rename(&moved, &file).expect("moved"))
            }
            Damage::Content(content) => {
                let original = fs::read(&file).expect("read");
                fs::write(&file, content).expect("written");
                Box::new(move || fs::write(&file, original).expect("written"))
            }
        }
    }
}

/// A file, its damage, the kind of the problem, and its cause in lower case.
type Case<'a> = (&'a str, Damage<'a>, &'a str, &'a str);

const CONFIGURATION: &str = "chitchat.toml";
const SETTINGS: &str = "secret_file = 'secret'\nstate_dir = 'state'";

/// An agent with a stored key, and its peer, without which the page would warn.
fn start_pair() -> [Agent; 2] {
    let secret = generate_secret().expect("a secret");
    let folder = folder_with(&secret);
    fs::write(folder.path().join(CONFIGURATION), SETTINGS).expect("written");

    let agent = start("a", folder, &["--config", CONFIGURATION]);
    let peer = start("b", folder_with(&secret), &[SECRET, "--seeds", agent.addr()]);
    agent.until_alive(2);
    agent.run(&["set", "k", "v"]).success();
    [agent, peer]
}

/// Each case has its own agent, so that all wait for their periodic check at the same time.
async fn check_cases(displays: &mut Displays, cases: &[Case<'_>], private: &[&str]) {
    let pairs = Vec::from_iter(cases.iter().map(|_| start_pair()));
    let damage = |([agent, _], (file, damage, ..)): (&[Agent; 2], &Case<'_>)| {
        damage.apply(agent.socket().with_file_name(file))
    };
    let repairs = Vec::from_iter(pairs.iter().zip(cases).map(damage));

    for (([agent, _peer], (.., problem, cause)), repair) in
        pairs.into_iter().zip(cases).zip(repairs)
    {
        displays.name(&server(&agent), problem, cause, private).await;
        repair();
        displays.stop_naming(&server(&agent), cause).await;
    }
}

#[allow(clippy::print_stderr, reason = "the output has to say what was not run")]
pub(super) async fn check(displays: &mut Displays) {
    use Damage::{Content, Missing, Mode, OwnedByRoot};

    let with_path = [
        ("secret", Content("too short"), "credentials", "secret 1 in"),
        ("state", Mode(0o555), "storage", "permission denied"),
    ];
    check_cases(displays, &with_path, &[]).await;

    let mut cases = vec![
        ("state/state.db", Mode(0o200), "storage", "state.db: permission denied"),
        ("state/state.db-wal", Mode(0), "storage", "state.db-wal: permission denied"),
        ("state/lock", Mode(0o400), "storage", "lock: permission denied"),
        ("state/owner.json", Mode(0), "storage", "owner.json: permission denied"),
        ("state/owner.json", Content(r#"{"version":99}"#), "storage", "needs a newer agent"),
    ];
    if rustix::process::getuid().is_root() {
        cases.push(("state/state.db", OwnedByRoot, "storage", "state.db: permission denied"));
    } else {
        eprintln!("skipped: only root can give a file to another user");
    }
    check_cases(displays, &cases, &["state: "]).await;

    let other_secret = SETTINGS.replace("'secret'", "'confidential'");
    let other_state = SETTINGS.replace("'state'", "'secret/confidential'");
    let cases = [
        (Missing, "no such file"),
        (Mode(0), "permission denied"),
        (Content("[confidential"), "invalid toml"),
        (Content("confidential = 1"), "there is no setting"),
        (Content(""), "needs a shared secret"),
        (Content(&other_secret), "with the pending changes"),
        (Content(&other_state), "not a directory"),
    ];
    let cases = cases.map(|(damage, cause)| (CONFIGURATION, damage, "configuration", cause));
    check_cases(displays, &cases, &[CONFIGURATION, "confidential"]).await;

    check_revocation(displays).await;
}

/// Only the node itself has the list, so its peer still accepts it.
async fn check_revocation(displays: &mut Displays) {
    let ca = ClusterCa::generate("test").expect("a CA");
    let [own, other] = ["a", "b"].map(|name| ca.issue(name).expect("a certificate"));
    let [folder, peer_folder] = [(); 2].map(|()| crate::short_folder());
    let list = folder.path().join("crl.pem");
    let revoke = |certificates: &[_]| {
        ca.revoke(certificates).and_then(|it| it.write_pem_file(&list)).expect("written");
        set_mode(&list, 0o644);
    };
    own.write_pem_files(&folder).expect("written");
    other.write_pem_files(&peer_folder).expect("written");
    revoke(&[]);

    let files = ["--tls-ca=ca.pem", "--tls-cert=cert.pem", "--tls-key=key.pem"];
    let agent = start("a", folder, &[&files[..], &["--tls-crls=crl.pem"]].concat());
    let _peer = start("b", peer_folder, &[&files[..], &["--seeds", agent.addr()]].concat());
    agent.until_alive(2);

    revoke(&[&own]);
    agent.run(&["reload"]).success();
    displays.name(&server(&agent), "credentials", "revoked", &[]).await;

    let renewed = ca.issue("a").expect("a certificate");
    let written = renewed.write_pem_files(list.parent().expect("a directory")).expect("written");
    set_mode(&written.key, 0o644);
    agent.run(&["reload"]).success();
    displays.stop_naming(&server(&agent), "revoked").await;
}

#[test]
#[allow(clippy::print_stderr, reason = "the output has to say what was not run")]
fn a_default_directory_in_use_has_one_fault_if_it_is_given_to_another_user() {
    if !rustix::process::getuid().is_root() {
        return eprintln!("skipped: only root can give a file to another user");
    }

    let folder = crate::short_folder();
    set_mode(folder.path(), 0o777);
    let home = folder.path().join("home");
    let mut command = without_privileges(["agent", "--json", "--cluster=test", "--node=a"]);
    command.args(["--config=/dev/null", "--transport=udp", "--insecure", "--listen=127.0.0.1:0"]);
    command.args(["--admin-socket=admin.sock", "--admin-http=127.0.0.1:0"]);
    let agent =
        Agent::start_command(command.env("XDG_STATE_HOME", &home).current_dir(&folder), folder);
    agent.run(&["set", "k", "v"]).success();
    let mut directories = home.join("chitchat").read_dir().expect("it exists");
    let directory = directories.next().expect("a directory").expect("read").path();

    // The count of findings about the state, and whether the page shows a problem.
    let verdicts = || {
        let doctor = agent.run(&["doctor"]).out;
        let count = doctor.lines().filter(|it| it.split_whitespace().nth(1) == Some("state"));
        (count.count(), agent.get("/v1/condition").contains(r#""kind":"storage""#))
    };

    // The first change precedes all checks.
    let found = [directory.clone(), directory.join("state.db")].map(|path| {
        let repair = Damage::OwnedByRoot.apply(path);
        let damaged = verdicts();
        repair();
        block_until("the problem is over", || verdicts() == (0, false));
        damaged
    });
    assert_eq!(found, [(1, true); 2]);
}
