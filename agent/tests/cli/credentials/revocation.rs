//! Follows docs/certificates.md from a new CA to the first revocation.

use std::fs;
use std::path::Path;
use std::process::Command;

use chitchat_test_support::process::output;
use chitchat_test_support::wait::block_until;

use crate::agent::Agent;
use crate::process::{chitchat, run};

/// The part of the manual between `before` and the next `after`.
fn quote(before: &str, after: &str) -> &'static str {
    let manual = include_str!("../../../../docs/certificates.md");
    manual.split_once(before).expect(before).1.split_once(after).expect(after).0
}

fn script_after(text: &str) -> &'static str {
    quote(&format!("{text}:\n\n```sh\n"), "```")
}

fn write_config(directory: &Path, node: &str, more_tls: &str) {
    let config = format!(
        "cluster = 'prod'\nnode = '{node}'\nlisten = '127.0.0.1:0'\n\
         [tls]\nca = 'ca.pem'\ncert = '{node}.pem'\nkey = '{node}.key'\n{more_tls}"
    );
    fs::write(directory.join(node), config).expect("written");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, where `openssl` is OpenSSL")]
#[allow(clippy::print_stderr, reason = "the output has to say what was not run")]
fn the_steps_for_a_first_revocation_remove_the_member() {
    if output(Command::new("openssl").arg("version")).is_err() {
        eprintln!("skipped: openssl is not installed");
        return;
    }
    let directory = crate::short_folder();
    let directory = directory.path();
    let shell = |script: &str| {
        run(Command::new("sh").args(["-ec", script]).current_dir(directory)).success();
    };
    let start = |node: &str, args: &[&str]| {
        shell(&script_after("on the CA's host").replace("node-1", node));
        write_config(directory, node, "");
        let own = crate::short_folder();
        let mut command = chitchat(["agent", "--json", "--config", node, "--admin-socket"]);
        command.arg(own.path().join("admin.sock")).args(args).current_dir(directory);
        Agent::start_command(&mut command, own)
    };

    shell(script_after("keep its key off the nodes"));
    let agent = start("node-2", &[]);
    let _revoked = start("node-1", &["--seeds", agent.addr()]);
    let check: Vec<&str> = quote("is gone: `chitchat ", "`").split(' ').collect();
    block_until("it has joined", || agent.run(&check).code == Some(0));

    shell(script_after("with the CA from above"));
    write_config(directory, "node-2", quote("The first time, set `", "`"));
    agent.run(&[quote("`[tls]`, and run `chitchat ", "`")]).success();

    block_until("it is gone", || agent.run(&check).code == Some(4));
}
