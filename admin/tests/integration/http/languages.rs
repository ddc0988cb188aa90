//! Runs the clients in docs/operating.md, if their language is installed.

use std::io::ErrorKind;
use std::process::Command;

use chitchat_admin::{router, serve};
use chitchat_test_support::process::output;
use tokio::net::TcpListener;

use crate::http::common::cluster;

/// The first code block in this language in the section about languages.
fn client(language: &str) -> &'static str {
    let document = include_str!("../../../../docs/operating.md");
    let (_, part) = document.split_once("## From any language").expect("the part about languages");
    let (_, code) = part.split_once(&format!("```{language}\n")).expect("a client");
    code.split_once("```").expect("its end").0
}

#[tokio::test]
#[allow(clippy::print_stderr, reason = "the output has to say what was not run")]
#[cfg_attr(not(unix), ignore = "needs Unix, like the agent that these clients are for")]
async fn the_documented_clients_list_the_live_nodes() {
    let [a, _b] = cluster().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    tokio::spawn(serve(listener, router(a), std::future::pending()));
    let go_file = std::env::temp_dir().join(format!("chitchat-client-{}.go", std::process::id()));
    std::fs::write(&go_file, client("go")).expect("a file");
    let go = go_file.to_str().expect("a path").to_owned();
    let clients = [
        ("sh", vec!["-c", client("sh")]),
        ("python3", vec!["-c", client("python")]),
        ("node", vec!["--input-type=module", "-e", client("js")]),
        ("go", vec!["run", &go]),
    ];
    for (program, arguments) in clients {
        let mut command = Command::new(program);
        command.args(arguments).env("CHITCHAT_URL", &url);
        let output =
            tokio::task::spawn_blocking(move || output(&mut command)).await.expect("it ends");
        let output = match output {
            Ok(output) => output,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                eprintln!("skipped: {program} is not installed");
                continue;
            }
            Err(error) => panic!("{program}: {error}"),
        };
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{output:?}");
        // The id comes first, or is the last one in quotes.
        let id = |line: &str| line.trim_end_matches('"').rsplit('"').next().map(str::to_owned);
        let ids = said.lines().filter_map(|line| id(line.split(' ').next()?));
        assert_eq!(ids.collect::<Vec<_>>(), ["a", "b"], "{output:?}");
    }
    std::fs::remove_file(&go_file).expect("it is there");
}
