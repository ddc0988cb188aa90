//! Connects a node's process to the demo, through standard input and output.

use std::path::Path;
use std::time::Duration;

use chitchat::ChitchatHandle;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::messages::Request;
use super::reporter;
use crate::{output, platform};

const REMOVAL_ATTEMPTS: usize = 10;
const REMOVAL_PAUSE: Duration = Duration::from_millis(50);

/// Serves the demo until that has ended without stopping this node, then removes its folder.
///
/// The demo holds the other end of standard input, which is closed even if the demo is killed.
pub(crate) async fn serve_parent(node: &ChitchatHandle, demo_folder: &Path) {
    platform::resume_when_orphaned();
    let (sender, requests) = unbounded_channel();
    let runtime = Handle::current();
    // A thread, because tokio's standard input would block the exit of the process.
    std::thread::spawn(move || read_requests(&sender, &runtime));
    // If the output is closed, the end of the input follows.
    reporter::run(node.clone(), requests, |report| drop(output::json(&report))).await;
    // Every node tries this. On Windows, they can all fail at files that another is removing.
    for _ in 0..REMOVAL_ATTEMPTS {
        if std::fs::remove_dir_all(demo_folder).is_ok() || !demo_folder.exists() {
            return;
        }
        tokio::time::sleep(REMOVAL_PAUSE).await;
    }
}

fn read_requests(requests: &UnboundedSender<Request>, runtime: &Handle) {
    let mut pause = None;
    for line in std::io::stdin().lines().map_while(Result::ok) {
        let Ok(request) = serde_json::from_str(&line) else { continue };
        drop(pause.take());
        if matches!(request, Request::Pause) {
            pause = Some(block(runtime));
        }
        // Fails while the process exits.
        let _ = requests.send(request);
    }
}

/// Blocks the only thread of a runtime, until the result is dropped.
fn block(runtime: &Handle) -> std::sync::mpsc::Sender<()> {
    let (guard, dropped) = std::sync::mpsc::channel();
    runtime.spawn(async move { dropped.recv() });
    guard
}
