//! What operators see of the `auto` transport.

use chitchat_admin::api::{NodeCondition, Nodes};
use chitchat_test_support::wait::block_until;

use crate::agent::Agent;
use crate::process::{chitchat, run};

/// Starts an agent that is named after its transport.
fn start(transport: &str, secret: &str, args: &[&str]) -> Agent {
    let folder = crate::short_folder();
    let mut command = crate::agent::command(folder.path(), transport);
    command.env("CHITCHAT_SECRET", secret).args(["--transport", transport]).args(args);
    Agent::start_command(&mut command, folder)
}

#[test]
fn a_peer_on_tcp_is_shown_with_the_port_to_check_and_the_node_is_ready() {
    let secret = run(&mut chitchat(["secret"])).success();
    let tcp = start("tcp-tls", &secret, &[]);
    let mut auto = start("auto", &secret, &["--seeds", tcp.addr()]);
    let _quic = start("quic", &secret, &["--seeds", auto.addr()]);
    let advice = format!("UDP port {}", tcp.addr().rsplit(':').next().expect("a port"));
    assert!(auto.process.log_line("using TCP").contains(&advice));
    auto.until_alive(3);

    auto.until(&["members", "--json"], |members| {
        let nodes: Nodes = serde_json::from_value(members.clone()).expect("a list of nodes");
        let transports = nodes.nodes.iter().map(|node| node.transport.as_deref());
        transports.eq([None, Some("quic"), Some("tcp-tls")])
    });
    let shown = auto.run(&["members", "tcp-tls"]).success();
    assert!(
        shown.lines().any(|line| line.split_whitespace().eq(["transport", "tcp-tls"])),
        "{shown}"
    );
    let list = auto.run(&["members"]).success();
    assert!(
        list.lines().any(|line| line.starts_with("tcp-tls") && line.contains("(TCP)")),
        "{list}"
    );
    assert_eq!(list.matches("(TCP)").count(), 1, "{list}");
    let found = auto.run(&["doctor"]).out;
    assert!(
        found.lines().any(|line| line.starts_with("warning") && line.contains(&advice)),
        "{found}"
    );
    block_until("the metric counts one peer", || {
        let is_one =
            |line: &str| line.starts_with("chitchat_peers_on_fallback") && line.ends_with(" 1");
        auto.get("/metrics").lines().any(is_one)
    });
    block_until("the node is ready", || {
        serde_json::from_str::<NodeCondition>(&auto.get("/v1/condition")).expect("JSON").ready
    });
}
