//! `chitchat reload` finds the agent of an edited file, and passes on what that agent has to say.

use std::fs;
use std::path::PathBuf;

use chitchat::tls::ClusterCa;
use chitchat_test_support::ports::reserved_addr;

use crate::agent::Agent;
use crate::credentials::listed::NODE_MARKED_AS_CA;
use crate::process::{Ended, chitchat, run};

const SOCKET: &str = "[admin]\nsocket = 'admin.sock'";

/// An agent with a certificate, whose file has all its settings.
struct Configured {
    agent: Agent,
    file: PathBuf,
    base: String,
}

impl Configured {
    fn start() -> Configured {
        let folder = crate::short_folder();
        let issued = ClusterCa::generate("test").and_then(|ca| ca.issue("a"));
        issued.expect("a certificate").write_pem_files(&folder).expect("written");
        let base = format!(
            "cluster = 'test'\nnode = 'a'\nlisten = '{}'\n\
             tls = {{ ca = 'ca.pem', cert = 'cert.pem', key = 'key.pem' }}",
            reserved_addr()
        );

        let file = folder.path().join("chitchat.toml");
        fs::write(&file, format!("{base}\n{SOCKET}")).expect("written");
        let agent =
            Agent::start_command(chitchat(["agent", "--json", "--config"]).arg(&file), folder);
        Configured { agent, file, base }
    }

    /// Replaces the end of the file, and runs a command that has only the file to go by.
    fn run_with(&self, settings: &str, command: &str) -> Ended {
        fs::write(&self.file, format!("{}\n{settings}", self.base)).expect("written");
        run(chitchat([command]).env("CHITCHAT_CONFIG", &self.file))
    }
}

#[test]
fn an_error_in_the_file_is_reported_and_leads_no_command_to_the_default_socket() {
    let configured = Configured::start();

    for (mistake, error) in [("sedes = []", "`seeds`"), ("keys.role = web", "needs quotes")] {
        let settings = format!("{mistake}\n{SOCKET}");
        assert!(configured.run_with(&settings, "reload").failure(1).contains(error));
        assert!(configured.run_with(&settings, "members").success().contains(r#"node "a""#));
    }

    let error = configured.run_with("[admn]\nsocket = 'admin.sock'", "reload").failure(1);
    assert!(error.contains("chitchat.toml:5") && error.contains("admn"), "{error}");
}

#[test]
fn a_moved_socket_needs_a_restart_only_while_the_agent_runs() {
    let mut configured = Configured::start();
    let moved = "admin.socket = 'moved.sock'";

    assert!(configured.run_with(moved, "reload").failure(1).contains("restart the agent"));

    configured.agent.process.kill();
    assert!(configured.run_with(moved, "reload").failure(3).contains("no agent is running"));
}

#[test]
fn the_warnings_about_settings_and_credentials_are_printed() {
    let configured = Configured::start();
    assert_eq!(configured.run_with(SOCKET, "reload").err, "");

    let ca = configured.file.with_file_name("ca.pem");
    let both = [&fs::read(&ca).expect("a file"), NODE_MARKED_AS_CA].concat();
    fs::write(&ca, both).expect("written");
    let ended = configured.run_with(&format!("{SOCKET}\nshow = 'shard/*'"), "reload");

    assert_eq!(ended.code, Some(0), "{ended:?}");
    for warning in ["can issue a certificate for any node", "shard/*"] {
        assert!(ended.err.contains(warning), "{ended:?}");
    }
}
