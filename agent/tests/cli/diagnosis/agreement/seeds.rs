//! A seed whose name does not resolve. The agents have their own hosts file, and no name server.

use std::fs;
use std::path::Path;
use std::process::Command;

use chitchat_test_support::ports::reserved_addr;
use chitchat_test_support::process::output;
use chitchat_test_support::wait::block_until;

use super::agents::server;
use super::displays::Displays;
use crate::agent::{Agent, command};

const CAUSE: &str = "failed to lookup address information";
/// Stands for the address of the agent in its seeds.
const OWN: &str = "OWN";
const MOUNT: &str = r#"mount --bind "$0/hosts" /etc/hosts
    mount --bind "$0/nsswitch.conf" /etc/nsswitch.conf
    exec "$@""#;

/// Runs the arguments that follow with the resolver's files from `etc`.
fn with_resolver(etc: &Path) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "sh", "-ec", MOUNT]).arg(etc);
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command
}

fn start(etc: &Path, node: &str, seeds: &str) -> Agent {
    let (folder, own) = (crate::short_folder(), reserved_addr().to_string());
    let seeds = &seeds.replace(OWN, &own);
    let inner = command(folder.path(), node);
    let mut command = with_resolver(etc);
    command.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let mut args = Vec::from_iter(inner.get_args());
    let listen = args.iter().position(|arg| *arg == "--listen").expect("the flag");
    args[listen + 1] = own.as_ref();
    command.arg(inner.get_program()).args(args).args(["--seeds", seeds]);
    Agent::start_command(&mut command, folder)
}

#[allow(clippy::print_stderr, reason = "the output has to say what was not run")]
pub(super) async fn check(displays: &mut Displays) {
    let etc = crate::short_folder();
    let (etc, hosts) = (etc.path(), etc.path().join("hosts"));
    fs::write(&hosts, "").expect("written");
    fs::write(etc.join("nsswitch.conf"), "hosts: files\n").expect("written");

    // Other C libraries ignore nsswitch.conf.
    let has_namespace = output(with_resolver(etc).arg("true")).is_ok_and(|it| it.status.success());
    if !has_namespace || cfg!(not(target_env = "gnu")) {
        displays.problems.insert("unresolved".to_owned());
        return eprintln!("skipped: a hosts file for one process needs `unshare` and glibc");
    }

    let seed = Agent::start("seed", &[]);
    let name = seed.addr().replace("127.0.0.1", "seed.test");
    let [alone, with_peer] = ["alone", "with-peer"].map(|node| start(etc, node, &name));
    let own_seed = start(etc, "own-seed", &format!("{OWN},{name}"));
    with_peer.run(&["join", seed.addr()]).success();

    for (agent, level) in [(&alone, "bad"), (&own_seed, "bad"), (&with_peer, "warning")] {
        let first = format!(r#""problems":[{{"kind":"unresolved","level":"{level}""#);
        block_until("it is the first problem", || agent.get("/v1/condition").contains(&first));
        displays.name(&server(agent), "unresolved", CAUSE, &["firewall"]).await;

        let doctor = server(agent).run(&["doctor"]).await;
        assert!(!doctor.out.contains("firewall"), "{doctor:?}");
        assert_eq!(doctor.code == Some(0), level == "warning", "{doctor:?}");
    }

    let warning = own_seed.run(&["set", "k", "v"]).err;
    assert!(warning.contains(&format!("can resolve {name}")), "{warning}");

    fs::write(&hosts, "127.0.0.1 seed.test\n").expect("written");
    for agent in [&alone, &own_seed, &with_peer] {
        displays.stop_naming(&server(agent), CAUSE).await;
    }
}
