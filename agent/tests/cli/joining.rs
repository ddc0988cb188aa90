//! Reads from an agent that has not caught up with its cluster.

use axum::extract::RawQuery;
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use serde_json::{Value, json};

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

/// During an upgrade, the command is newer than the running agent.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_agent_that_rejects_the_parameter_wait_is_read_without_it() {
    let agent = Agent::start("a", &["--key=k=v", "--admin-show=k"]);
    let mut app = Router::new();
    for path in ["/v1/nodes", "/v1/nodes/a"] {
        let body: Value = serde_json::from_str(&agent.get(path)).expect("JSON");
        let respond = async move |RawQuery(query): RawQuery| {
            if query.is_some_and(|query| query.contains("wait")) {
                (StatusCode::BAD_REQUEST, Json(json!({"error": "unknown parameter"})))
            } else {
                (StatusCode::OK, Json(body))
            }
        };
        app = app.route(path, get(respond));
    }
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(chitchat_admin::serve(listener, app, std::future::pending()));

    for args in
        [&["members"][..], &["members", "--json", "--no-wait"], &["get", "a", "k", "--no-wait"]]
    {
        run(chitchat(args).args(["--url", &url])).success();
    }
    assert!(run(&mut chitchat(["doctor", "--url", &url])).out.contains(r#"node "a" is running"#));
}
