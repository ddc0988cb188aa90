//! Runs HAProxy with the recipe's configuration.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::{Shutdown, SocketAddr};
use std::os::unix::net::UnixStream;
use std::process::Command;

use chitchat_test_support::ports::reserved_addr;
use chitchat_test_support::process::output;
use chitchat_test_support::wait::{BLOCKING_LIMIT, block_until};
use serde_json::json;
use tempfile::TempDir;

use super::{BALANCER_UNIT, arguments_of};
use crate::process::{Ended, Running, run};

pub(super) const TEMPLATE: &str = include_str!("../../../../../deploy/haproxy/haproxy.cfg.in");
const RECIPE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/haproxy/");

pub(super) struct Balancer {
    _process: Running,
    pub(super) addr: SocketAddr,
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
            ("timeout client 30s", "timeout client 1h"),
            ("retries 2", "retries 0"),
            ("option redispatch 1", ""),
        ] {
            assert!(template.contains(shipped), "{shipped}");
            template = template.replace(shipped, tested);
        }
        // Any such limit would cut a download that lasts long enough.
        template = template.replace("hard-stop-after", "hard-stop-after 1s #");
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

    /// Runs the handler once, with additional flags.
    pub(super) fn update<'a>(
        &self,
        flags: &[&str],
        values: impl IntoIterator<Item = &'a str>,
    ) -> Ended {
        let entry = |value| json!({"node_id": "a\nb", "key": "service/web/\n", "value": value});
        let values: Vec<_> = values.into_iter().map(entry).collect();
        let input = self.folder.path().join("input");
        fs::write(&input, json!({"stale": false, "values": values}).to_string()).expect("written");

        let arguments = arguments_of(BALANCER_UNIT);
        let handler = arguments.iter().skip_while(|argument| *argument != "--exec").skip(1);
        let handler: Vec<_> = handler.map(|argument| self.relocate(argument)).collect();
        let input = File::open(input).expect("a file");
        run(Command::new(&handler[0]).args(&handler[1..]).args(flags).stdin(input))
    }

    /// The servers of the current worker, or `None` during a reload.
    pub(super) fn listed(&self) -> Option<BTreeSet<SocketAddr>> {
        let table = self.ask("@1 show servers state web")?;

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

    /// Waits until no worker has an earlier list, or a connection from that time.
    #[track_caller]
    pub(super) fn until_old_workers_exit(&self) {
        block_until("HAProxy has one worker", || {
            let is_worker = |row: &&str| row.split_whitespace().nth(1) == Some("worker");
            self.ask("show proc").is_some_and(|table| table.lines().filter(is_worker).count() == 1)
        });
    }

    fn ask(&self, command: &str) -> Option<String> {
        let mut master = UnixStream::connect(self.relocate("/run/haproxy-master.sock")).ok()?;
        master.set_read_timeout(Some(BLOCKING_LIMIT)).ok()?;
        master.write_all(format!("{command}\n").as_bytes()).ok()?;
        master.shutdown(Shutdown::Write).ok()?;
        io::read_to_string(master).ok()
    }
}
