//! Runs HAProxy with the recipe's configuration, and sends requests through it.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use chitchat_test_support::ports::reserved_addr;
use chitchat_test_support::process::output;
use chitchat_test_support::wait::{BLOCKING_LIMIT, block_until};
use serde_json::json;
use tempfile::TempDir;

use super::{BALANCER_UNIT, arguments_of};
use crate::process::{Ended, Running, run};

const TEMPLATE: &str = include_str!("../../../../../deploy/haproxy/haproxy.cfg.in");
const RECIPE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/haproxy/");

pub(super) struct Balancer {
    _process: Running,
    addr: SocketAddr,
    folder: TempDir,
}

impl Balancer {
    /// Starts without servers. Returns `None` if the test has to be skipped.
    #[allow(clippy::print_stdout, reason = "it says what is skipped")]
    pub(super) fn start() -> Option<Balancer> {
        for (program, flag) in [("haproxy", "-v"), ("/usr/bin/python3", "-V")] {
            if output(Command::new(program).arg(flag)).is_err() {
                println!("skipped: {program} is not installed");
                return None;
            }
        }

        let (addr, folder) = (reserved_addr(), crate::short_folder());
        let mut template = TEMPLATE.to_owned();
        for (shipped, tested) in [
            ("bind :80", &*format!("bind {addr}")),
            ("user haproxy", "maxconn 64"),
            ("group haproxy", "nbthread 1"),
            ("retries 2", "retries 0"),
            ("option redispatch 1", ""),
        ] {
            assert!(template.contains(shipped), "{shipped}");
            template = template.replace(shipped, tested);
        }
        for file in ["haproxy.cfg.in", "haproxy.cfg"] {
            fs::write(folder.path().join(file), &template).expect("written");
        }

        let mut command = Command::new("haproxy");
        command.args(["-W", "-q", "-f"]).arg(folder.path().join("haproxy.cfg"));
        command.arg("-S").arg(folder.path().join("haproxy-master.sock"));
        let balancer = Balancer { _process: Running::start(&mut command), addr, folder };
        balancer.until_listed(&[]);
        Some(balancer)
    }

    /// Replaces an installed path with that of the test.
    pub(super) fn relocate(&self, argument: &str) -> String {
        let folder = format!("{}/", self.folder.path().display());
        [("/usr/local/sbin/", RECIPE), ("/etc/haproxy/", &folder), ("/run/", &folder)]
            .into_iter()
            .find_map(|(installed, own)| {
                Some(format!("{own}{}", argument.strip_prefix(installed)?))
            })
            .unwrap_or_else(|| argument.to_owned())
    }

    /// Runs the handler once.
    pub(super) fn update<'a>(&self, values: impl IntoIterator<Item = &'a str>) -> Ended {
        let entry = |value| json!({"node_id": "a\nb", "key": "service/web/\n", "value": value});
        let values: Vec<_> = values.into_iter().map(entry).collect();
        let input = self.folder.path().join("input");
        fs::write(&input, json!({"stale": false, "values": values}).to_string()).expect("written");

        let arguments = arguments_of(BALANCER_UNIT);
        let handler = arguments.iter().skip_while(|argument| *argument != "--exec").skip(1);
        let handler: Vec<_> = handler.map(|argument| self.relocate(argument)).collect();
        run(Command::new(&handler[0]).args(&handler[1..]).stdin(File::open(input).expect("a file")))
    }

    /// The servers of the current worker, or `None` during a reload.
    pub(super) fn listed(&self) -> Option<BTreeSet<SocketAddr>> {
        let mut master = UnixStream::connect(self.relocate("/run/haproxy-master.sock")).ok()?;
        master.set_read_timeout(Some(BLOCKING_LIMIT)).ok()?;
        master.write_all(b"@1 show servers state web\n").ok()?;
        master.shutdown(Shutdown::Write).ok()?;
        let table = io::read_to_string(master).ok()?;

        let mut rows = table.lines().skip_while(|line| !line.starts_with("# "));
        let names: Vec<&str> = rows.next()?.split(' ').skip(1).collect();
        let address = |row: &str| {
            let field = |name| names.iter().zip(row.split(' ')).find(|it| *it.0 == name);
            Some(SocketAddr::new(
                field("srv_addr")?.1.parse().ok()?,
                field("srv_port")?.1.parse().ok()?,
            ))
        };
        rows.filter(|row| !row.is_empty()).map(address).collect()
    }

    #[track_caller]
    pub(super) fn until_listed(&self, servers: &[SocketAddr]) {
        let expected = Some(servers.iter().copied().collect());
        block_until(&format!("HAProxy lists {servers:?}"), || self.listed() == expected);
    }

    pub(super) fn request(&self) -> Response {
        request(self.addr)
    }
}

/// The server that has responded, or what went wrong.
type Response = Result<SocketAddr, String>;

fn request(balancer: SocketAddr) -> Response {
    let mut response = String::new();
    let exchanged = TcpStream::connect(balancer).and_then(|mut stream| {
        stream.set_read_timeout(Some(BLOCKING_LIMIT))?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
        stream.read_to_string(&mut response)
    });
    exchanged.map_err(|error| error.to_string())?;

    let server = response.split_once("\r\n\r\n").and_then(|(_, body)| body.parse().ok());
    server.ok_or(response)
}

/// A client that keeps sending requests until it is dropped.
pub(super) struct Load(Receiver<Response>);

impl Load {
    pub(super) fn start(balancer: &Balancer) -> Load {
        let (addr, (sender, responses)) = (balancer.addr, channel());
        thread::spawn(move || {
            while sender.send(request(addr)).is_ok() {
                thread::sleep(Duration::from_millis(10));
            }
        });
        Load(responses)
    }

    /// Waits for a new response from each of these servers, and fails if any request has failed.
    #[track_caller]
    pub(super) fn assert_served_by(&self, servers: &[SocketAddr], phase: &str) {
        let received =
            || self.0.try_iter().map(|it| it.unwrap_or_else(|error| panic!("in {phase}: {error}")));
        received().for_each(drop);

        let mut awaited = servers.to_vec();
        block_until(&format!("responses after {phase}"), || {
            received().for_each(|server| awaited.retain(|addr| *addr != server));
            awaited.is_empty()
        });
    }
}
