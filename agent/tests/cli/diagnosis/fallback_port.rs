//! `doctor` tests the TCP ports that the `auto` transport would need if UDP failed.

use chitchat_test_support::wait::block_until;
use tokio::net::TcpSocket;

use crate::agent::Agent;
use crate::process::{chitchat, run};

#[test]
fn the_doctor_finds_a_closed_tcp_port_while_quic_works() {
    let secret = run(&mut chitchat(["secret"])).success();
    let start = |name: &str, args: &[&str]| {
        let folder = crate::short_folder();
        let mut command = crate::agent::command(folder.path(), name);
        command.env("CHITCHAT_SECRET", &secret).env("CHITCHAT_TRANSPORT", "auto");
        Agent::start_command(command.args(args), folder)
    };
    // It reserves a port without listening on it.
    let reserved = TcpSocket::new_v4().expect("a socket");
    reserved.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let addr = reserved.local_addr().expect("an address").to_string();
    let agent = start("a", &[]);
    let _open = start("open", &["--seeds", agent.addr()]);
    let _closed =
        start("closed", &["--seeds", agent.addr(), "--transport=quic", "--advertise", &addr]);

    for args in [&["doctor"][..], &["doctor", "--config", "/dev/null"]] {
        block_until("the doctor reports both ports", || {
            let found = agent.run(args).out;
            let has = |parts: &[&str]| {
                found.lines().any(|line| parts.iter().all(|part| line.contains(part)))
            };
            has(&["warning", "fall back to TCP", "\"closed\"", &addr])
                && has(&["good", "TCP reaches \"open\""])
        });
    }
}
