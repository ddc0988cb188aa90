//! Only the nodes that an agent looks for decide whether it is ready.

use chitchat::tls::ClusterCa;
use chitchat_admin::api::{NodeCondition, ProblemKind};
use chitchat_test_support::wait::block_until;

use crate::agent::{Agent, silent_address};
use crate::process::chitchat;

/// An agent that trusts both its own CA and that of a neighbour cluster.
fn start(cluster: &str, [own, other]: [&ClusterCa; 2], transport: &str, seed: &str) -> Agent {
    let folder = crate::short_folder();
    own.issue("a").expect("a certificate").write_pem_files(folder.path()).expect("written");
    let trusted = [own.certificate_pem(), other.certificate_pem()].concat();
    std::fs::write(folder.path().join("both.pem"), trusted).expect("written");
    let mut command = chitchat(["agent", "--json", "--node=a", "--cluster", cluster]);
    command.current_dir(folder.path()).args(["--transport", transport, "--seeds", seed]);
    command.args(["--listen=127.0.0.1:0", "--admin-http=127.0.0.1:0", "--admin-socket=admin.sock"]);
    command.args(["--tls-ca=both.pem", "--tls-cert=cert.pem", "--tls-key=key.pem"]);
    Agent::start_command(&mut command, folder)
}

fn condition(agent: &Agent) -> NodeCondition {
    serde_json::from_str(&agent.get("/v1/condition")).expect("JSON")
}

fn only_the_node_that_dials_is_not_ready(transport: &str) {
    let ours = ClusterCa::generate("ours").expect("a CA");
    let theirs = ClusterCa::generate("theirs").expect("a CA");
    let (_silent, absent_seed) = silent_address();
    let mut first = start("ours", [&ours, &theirs], transport, &absent_seed);
    let by_name = first.addr().replace("127.0.0.1", "localhost");
    let stranger = start("theirs", [&theirs, &ours], transport, &by_name);
    first.process.log_line("peer authentication failed");
    // An address that the operator has mistyped is no seed either.
    assert_eq!(first.run(&["join", stranger.addr()]).code, Some(1));
    block_until("the first node is ready", || {
        let NodeCondition { ready, problems, .. } = condition(&first);
        assert!(problems.iter().all(|problem| problem.kind == ProblemKind::Alone), "{problems:?}");
        ready
    });
    block_until("the rejection", || condition(&stranger).problems[0].kind == ProblemKind::Rejected);
    assert!(!condition(&stranger).ready);
}

#[test]
fn a_neighbour_cluster_leaves_a_first_node_ready_over_quic() {
    only_the_node_that_dials_is_not_ready("quic");
}

#[test]
fn a_neighbour_cluster_leaves_a_first_node_ready_over_tls() {
    only_the_node_that_dials_is_not_ready("tcp-tls");
}
