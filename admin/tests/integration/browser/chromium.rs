//! Runs a headless Chromium for each test.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::ops::Deref;
use std::process::Command;
use std::time::Instant;

use chitchat_test_support::cores::{Reservation, reserve_cpu};
use chitchat_test_support::process::Process;
use chitchat_test_support::wait::{BLOCKING_LIMIT, finishes};
use serde_json::json;
use tempfile::TempDir;

use super::webdriver::Session;

/// If set, tests fail without a browser. CI sets it.
const REQUIRED: &str = "CHITCHAT_REQUIRE_BROWSER";
/// A browser is busy about half of the time.
const CPU_PERCENT: usize = 50;
/// These load hidden pages or start spare processes, which takes CPU time.
const UNUSED_FEATURES: [&str; 5] = [
    "InitialWebUI",
    "SpareRendererForSitePerProcess",
    "WebUIOmniboxAimPopup",
    "WebUIOmniboxPopup",
    "WebUIReloadButton",
];

pub(crate) struct Browser {
    session: Session,
    _server: Server,
    _cpu: Reservation,
}

/// The process that controls the browser, and the browser's files.
struct Server {
    _process: Process,
    port: u16,
    profile: TempDir,
}

impl Server {
    /// `None` if it is not installed.
    fn start() -> Option<Self> {
        // It picks an IPv4 port, and ends if something else uses the same one over IPv6.
        for _ in 0..10 {
            let mut command = Command::new("chromedriver");
            command.arg("--port=0");
            if cfg!(unix) {
                // Chromium puts a socket there, whose path has at most 103 bytes.
                command.env("TMPDIR", "/tmp");
            }
            let (process, out, mut err) = match Process::try_start(&mut command) {
                Err(error) if error.kind() == ErrorKind::NotFound => return None,
                started => started.expect("chromedriver starts"),
            };
            std::thread::spawn(move || std::io::copy(&mut err, &mut std::io::sink()));
            let mut lines = BufReader::new(out).lines();
            let port = lines.find_map(|line| {
                let line = line.expect("chromedriver says where it listens");
                line.rsplit_once(" successfully on port ")?.1.trim_end_matches('.').parse().ok()
            });
            let Some(port) = port else {
                continue;
            };
            // Keep reading, because the process would die if its output were closed.
            std::thread::spawn(move || lines.for_each(drop));
            let profile = TempDir::new().expect("a temporary folder can be made");
            return Some(Self { _process: process, port, profile });
        }
        panic!("chromedriver does not start")
    }
}

impl Drop for Server {
    /// Lets the browser remove its temporary files before it is killed.
    fn drop(&mut self) {
        if let Ok(mut stream) = TcpStream::connect(("127.0.0.1", self.port)) {
            let _ = stream.set_read_timeout(Some(BLOCKING_LIMIT));
            let _ = stream.write_all(b"GET /shutdown HTTP/1.1\r\nhost: localhost\r\n\r\n");
            let _ = stream.read(&mut [0; 64]);
        }
    }
}

/// Only on Linux, where Chromium's sandbox does not run as root.
fn is_root() -> bool {
    std::fs::read_to_string("/proc/self/status").is_ok_and(|status| status.contains("\nUid:\t0\t"))
}

impl Deref for Browser {
    type Target = Session;

    fn deref(&self) -> &Session {
        &self.session
    }
}

impl Browser {
    /// Prints a message and returns `None` if there is no browser.
    pub(crate) async fn start() -> Option<Self> {
        let cpu = reserve_cpu(CPU_PERCENT);
        let Some(server) = finishes("chromedriver listens", Server::start) else {
            assert!(std::env::var_os(REQUIRED).is_none(), "chromedriver is missing: install it");
            println!("skipped: there is no chromedriver here (apt-get install chromium-driver)");
            return None;
        };
        let mut flags = vec![
            "--headless".to_owned(),
            "--disable-gpu".to_owned(),
            "--disable-quic".to_owned(),
            "--no-first-run".to_owned(),
            "--disable-background-networking".to_owned(),
            "--disable-component-update".to_owned(),
            "--disable-sync".to_owned(),
            "--disable-extensions".to_owned(),
            "--disable-component-extensions-with-background-pages".to_owned(),
            // Even a headless Chromium would draw its toolbar.
            "--kiosk".to_owned(),
            format!("--disable-features={}", UNUSED_FEATURES.join(",")),
            format!("--user-data-dir={}", server.profile.path().display()),
        ];
        if is_root() {
            flags.push("--no-sandbox".to_owned());
        }
        let session = Session::start(server.port, &flags).await;
        Some(Self { session, _server: server, _cpu: cpu })
    }

    /// Sets the colour scheme (`dark` or `light`) and the size of the window.
    pub(crate) async fn show(&self, scheme: &str, width: u32, height: u32) {
        let size = json!({
            "width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600,
        });
        let scheme = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        let settings =
            [("Emulation.setDeviceMetricsOverride", size), ("Emulation.setEmulatedMedia", scheme)];
        for (command, parameters) in settings {
            self.send_to_browser(command, parameters).await;
        }
    }

    /// Waits until an expression is true.
    pub(crate) async fn until(&self, expression: &str) {
        let begin = Instant::now();
        while !self.holds_soon(expression).await {
            if begin.elapsed() > BLOCKING_LIMIT {
                let page: String = self.run("return document.body.innerText").await;
                panic!("never came true: {expression}\n{page}");
            }
        }
    }

    /// Returns whether an expression becomes true within about two seconds.
    ///
    /// The page does the polling, because each WebDriver command takes about 15 ms of CPU time.
    async fn holds_soon(&self, expression: &str) -> bool {
        let poll = format!(
            "return (async () => {{
                for (let polls = 0; polls < 40; polls++) {{
                    if ({expression}) return true;
                    await new Promise(resolve => setTimeout(resolve, 50));
                }}
                return false;
            }})()"
        );
        match self.try_run(&poll).await {
            Ok(holds) => holds,
            // A navigation aborts the script. An error in the expression occurs here again.
            Err(_) => self.run(&format!("return Boolean({expression})")).await,
        }
    }

    /// Waits until the headline shows this text.
    pub(crate) async fn until_verdict(&self, verdict: &str) {
        self.until(&format!(
            "document.getElementById('verdict').textContent === {}",
            json!(verdict)
        ))
        .await;
    }

    /// Checks that there were no errors except the expected ones, and that nothing was loaded from
    /// other servers.
    ///
    /// Call it at the end of each test.
    pub(crate) async fn end(self, expected: &[&str]) {
        let outside: Vec<String> = self
            .run(
                "return performance.getEntriesByType('resource').map(entry => entry.name)
                    .filter(name => !name.startsWith(location.origin) && !name.startsWith('data:'))",
            )
            .await;
        assert!(outside.is_empty(), "loaded from elsewhere: {outside:?}");
        let mut problems = self.log().await;
        problems.retain(|line| !expected.iter().any(|it| line.contains(it)));
        assert!(problems.is_empty(), "{problems:#?}");
        self.session.end().await;
    }
}
