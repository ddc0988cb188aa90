//! Commands that wait for the system's resolver. glibc reads its configuration from a pipe here, so
//! the first lookup of a process ends only when the test closes that.

use std::process::Command;
use std::time::Duration;

use chitchat_test_support::size::skips_in_quick_run;
use rustix::fs::{CWD, Mode, mkfifoat};
use serde_json::Value;

use crate::agent::{Agent, command};
use crate::process::{Ended, chitchat, run};

/// Longer than any time limit of the commands and the agent's API.
const DELAY: Duration = Duration::from_secs(33);

#[test]
fn commands_use_an_answer_however_late_it_comes_and_doctor_reports_the_wait() {
    if skips_in_quick_run() {
        return;
    }

    let seed = Agent::start("seed", &[]);
    let name = seed.addr().replace("127.0.0.1", "localhost");
    let http = seed.started["http"].as_str().expect("an address");
    let url = format!("http://{}", http.replace("127.0.0.1", "localhost"));
    let folder = crate::short_folder();
    let pipe = folder.path().join("host.conf");
    mkfifoat(CWD, &pipe, Mode::RWXU).expect("a pipe");
    let mut agent = command(folder.path(), "a");
    agent.args(["--seeds", &name]).env("RESOLV_HOST_CONF", &pipe);
    let mut agent = Agent::start_command(&mut agent, folder);
    let writer = crate::agent::open_pipe(&pipe);

    let socket = agent.socket();
    let socket = socket.to_str().expect("text");
    let commands = [
        chitchat(["doctor", "--json", "--socket", socket]),
        chitchat(["join", &name, "--socket", socket]),
        chitchat(["members", "--url", &url]),
    ];
    let [doctor, join, members]: [Ended; 3] = std::thread::scope(|scope| {
        let pipe = &pipe;
        let start =
            |mut command: Command| scope.spawn(move || run(command.env("RESOLV_HOST_CONF", pipe)));
        let running = commands.map(start);
        std::thread::sleep(DELAY);
        // A process that has not opened the pipe yet must not wait for another writer.
        std::fs::remove_file(pipe).expect("removed");
        drop(writer);
        running.map(|thread| thread.join().expect("no panic"))
    });

    let findings: Vec<Value> = serde_json::from_str(&doctor.out).expect("JSON");
    let about_seeds = findings.iter().filter(|finding| finding["subject"] == "seeds");
    let levels: Vec<&Value> = about_seeds.map(|finding| &finding["level"]).collect();
    assert_eq!(levels, ["warning"], "{doctor:?}");
    assert!(doctor.out.contains(&format!(r#"resolving \"{name}\" timed out"#)), "{doctor:?}");
    assert!(join.success().contains("seed replied"));
    assert!(members.success().contains("seed"));
    agent.process.log_line("seed lookup is slow");
}
