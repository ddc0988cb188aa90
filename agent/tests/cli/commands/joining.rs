//! Reads from an agent that has not caught up with its cluster.

use crate::agent::{Agent, silent_address};
use crate::process::{chitchat, run};

/// Commands whose result may be wrong until the node has caught up, and their exit code afterwards.
const READS: [(&[&str], i32); 4] = [
    (&["get", "b", "k"], 4),
    (&["members", "b"], 4),
    (&["members", "b", "--json"], 4),
    (&["members", "--json"], 0),
];

#[test]
fn absence_and_lists_fail_until_the_node_has_caught_up() {
    let seed = Agent::start("seed", &[]);
    seed.process.signal("STOP");
    let agent = Agent::start("a", &["--seeds", seed.addr()]);

    std::thread::scope(|scope| {
        let socket = agent.socket();
        for (args, _) in READS {
            let mut command = chitchat(args);
            command.arg("--socket").arg(&socket);
            scope.spawn(move || {
                let error = run(&mut command).failure(1);
                assert!(error.contains("--no-wait"), "{args:?}: {error}");
            });
        }
    });

    seed.process.signal("CONT");
    agent.until(&["members", "--json"], |members| members["caught_up"] == true);
    for (args, code) in READS {
        assert_eq!(agent.run(args).code, Some(code), "{args:?}");
    }
    assert_eq!(agent.run(&["members"]).err, "");
}

#[test]
fn no_wait_the_table_and_doctor_show_the_partial_view() {
    let (_socket, seed) = silent_address();
    let agent = Agent::start("a", &["--seeds", &seed]);

    for (args, code) in READS {
        assert_eq!(agent.run(&[args, &["--no-wait"]].concat()).code, Some(code), "{args:?}");
    }
    assert_eq!(agent.run(&["members", "--json", "--no-wait"]).json()["caught_up"], false);

    let table = agent.run(&["members"]);
    assert!(table.err.contains("not caught up"), "{table:?}");
    assert!(table.success().contains("1 alive"));
    assert!(agent.run(&["doctor"]).out.contains(r#"node "a" is running"#));
}

#[test]
fn the_nodes_own_keys_never_wait() {
    let (_socket, seed) = silent_address();
    let agent = Agent::start("a", &["--seeds", &seed, "--key=k=v"]);

    for flags in [&[][..], &["--no-wait"]] {
        assert_eq!(agent.run(&[&["get", "k"], flags].concat()).success(), "v\n");
        assert_eq!(agent.run(&[&["get", "a", "k"], flags].concat()).success(), "v\n");
        agent.run(&[&["get", "other"], flags].concat()).failure(4);
    }
}
