//! The host names that the agent accepts on its socket and over TCP.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;

use crate::agent::Agent;

fn status(mut stream: impl Read + Write, route: &str, headers: &str) -> u16 {
    stream.write_all(format!("{route} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes()).expect("sent");
    let mut start = *b"HTTP/1.1 000";
    stream.read_exact(&mut start).expect("a response");
    String::from_utf8_lossy(&start[9..]).parse().expect("a status")
}

#[track_caller]
fn assert_status_on_socket(agent: &Agent, headers: &str, expected: u16) {
    for route in ["GET /v1/nodes", "PUT /v1/keys/k", "GET /v1/doctor", "GET /v1/doctor/fallback"] {
        let socket = UnixStream::connect(agent.socket()).expect("it listens");
        assert_eq!(status(socket, route, headers), expected, "{route} with {headers}");
    }
}

#[test]
fn placeholder_names_work_only_on_the_socket_and_not_for_web_pages() {
    let agent = Agent::start("a", &[]);
    let http = agent.started["http"].as_str().expect("an address");
    for host in ["unix", "d:80", "", ".", "unix.socket", "admin.sock", "/run/a.s", "%2Frun%2Fa.s"] {
        let header = format!("host: {host}");
        assert_status_on_socket(&agent, &header, 200);
        assert_status_on_socket(&agent, &format!("{header}\r\norigin: http://{host}"), 403);
        let tcp = TcpStream::connect(http).expect("it listens");
        assert_eq!(status(tcp, "GET /v1/nodes", &header), 403, "{host}");
    }
}

#[test]
fn other_names_work_on_the_socket_if_they_are_configured() {
    let agent = Agent::start("a", &["--admin-http-hosts", "agent.test"]);
    assert_status_on_socket(&agent, "host: agent.test", 200);
    for host in ["other.test", "other.test.", "unix.other.test:80", "a{b.other.test"] {
        assert_status_on_socket(&agent, &format!("host: {host}"), 403);
    }
}
