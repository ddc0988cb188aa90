//! Runs a headless Chromium for each test.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::ops::Deref;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::json;
use tempfile::TempDir;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::webdriver::Session;

/// If set, tests fail without a browser. CI sets it.
const REQUIRED: &str = "CHITCHAT_REQUIRE_BROWSER";
/// Only for tests that hang. Nothing takes this long on any machine.
const PATIENCE: Duration = Duration::from_secs(120);

/// Unlike most tests, a browser keeps the CPU busy. Many at once would starve each other's pages
/// until their requests time out.
static RUNNING: Semaphore = Semaphore::const_new(4);

pub(crate) struct Browser {
    session: Session,
    _server: Server,
    _permit: SemaphorePermit<'static>,
}

/// The process that controls the browser, and the browser's files.
struct Server {
    process: Child,
    port: u16,
    profile: TempDir,
}

impl Server {
    /// `None` if it is not installed.
    fn start() -> Option<Self> {
        // It picks an IPv4 port, and ends if something else uses the same one over IPv6.
        for _ in 0..10 {
            let mut command = Command::new("chromedriver");
            command.arg("--port=0").stdout(Stdio::piped()).stderr(Stdio::null());
            if cfg!(unix) {
                // Chromium puts a socket there, whose path has at most 103 bytes.
                command.env("TMPDIR", "/tmp");
            }
            let mut process = match command.spawn() {
                Err(error) if error.kind() == ErrorKind::NotFound => return None,
                started => started.expect("chromedriver starts"),
            };
            let mut lines = BufReader::new(process.stdout.take().expect("a pipe")).lines();
            let port = lines.find_map(|line| {
                let line = line.expect("chromedriver says where it listens");
                line.rsplit_once(" successfully on port ")?.1.trim_end_matches('.').parse().ok()
            });
            let Some(port) = port else {
                process.wait().expect("it ends");
                continue;
            };
            // Keep reading, because the process would die if its output were closed.
            std::thread::spawn(move || lines.for_each(drop));
            let profile = TempDir::new().expect("a temporary folder can be made");
            return Some(Self { process, port, profile });
        }
        panic!("chromedriver does not start")
    }
}

impl Drop for Server {
    /// Also stops the browser, even after a failure.
    fn drop(&mut self) {
        if let Ok(mut stream) = TcpStream::connect(("127.0.0.1", self.port)) {
            let _ = stream.write_all(b"GET /shutdown HTTP/1.1\r\nhost: localhost\r\n\r\n");
            let _ = stream.read(&mut [0; 64]);
        }
        let _ = self.process.kill();
        let _ = self.process.wait();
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
        let permit = RUNNING.acquire().await.expect("it is never closed");
        let Some(server) = Server::start() else {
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
            format!("--user-data-dir={}", server.profile.path().display()),
        ];
        if is_root() {
            flags.push("--no-sandbox".to_owned());
        }
        let session = Session::start(server.port, &flags).await;
        Some(Self { session, _server: server, _permit: permit })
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
        while !self.run::<bool>(&format!("return Boolean({expression})")).await {
            if begin.elapsed() > PATIENCE {
                let page: String = self.run("return document.body.innerText").await;
                panic!("never came true: {expression}\n{page}");
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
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
        // The browser's own start page complains if the machine's network is slow or absent.
        problems.retain(|line| !line.contains("\"chrome://"));
        problems.retain(|line| !expected.iter().any(|it| line.contains(it)));
        assert!(problems.is_empty(), "{problems:#?}");
        self.session.end().await;
    }
}
