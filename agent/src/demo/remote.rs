//! The demo's end of the conversation with one node.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use super::messages::{Report, Request, View};

/// A node may have been suspended or killed from outside the demo.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends requests to a node, and keeps its latest view.
#[derive(Clone)]
pub(super) struct Remote {
    requests: UnboundedSender<Request>,
    inbox: Arc<Mutex<Inbox>>,
}

#[derive(Default)]
struct Inbox {
    view: View,
    /// In the order of the requests.
    pending_replies: VecDeque<oneshot::Sender<Result<(), String>>>,
}

impl Remote {
    /// The caller passes the requests to the node, and its reports to [`receive`](Self::receive).
    pub(super) fn new() -> (Remote, UnboundedReceiver<Request>) {
        let (requests, receiver) = unbounded_channel();
        (Remote { requests, inbox: Arc::default() }, receiver)
    }

    fn inbox(&self) -> MutexGuard<'_, Inbox> {
        self.inbox.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn view(&self) -> View {
        self.inbox().view.clone()
    }

    pub(super) fn receive(&self, report: Report) {
        let mut inbox = self.inbox();
        match report {
            Report::View(view) => inbox.view = view,
            Report::Reply(reply) => {
                if let Some(caller) = inbox.pending_replies.pop_front() {
                    // Not every caller waits.
                    let _ = caller.send(reply);
                }
            }
        }
    }

    /// Sends a request without waiting.
    pub(super) fn send(&self, request: Request) -> oneshot::Receiver<Result<(), String>> {
        let (caller, reply) = oneshot::channel();
        let mut inbox = self.inbox();
        if self.requests.send(request).is_ok() {
            inbox.pending_replies.push_back(caller);
        }
        reply
    }

    /// Sends a request, and waits until the node has carried it out.
    pub(super) async fn call(&self, request: Request) -> Result<(), String> {
        match tokio::time::timeout(REPLY_TIMEOUT, self.send(request)).await {
            Ok(Ok(reply)) => reply,
            _ => Err("the node does not reply; choose another one".to_owned()),
        }
    }
}
