//! Credentials change while every node always has requests in flight to every other.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use axum::BoxError;
use axum::extract::Request;
use chitchat::tls::{ClusterCa, IssueOptions, TlsConfig, TlsConfigBuilder, generate_secret};
use chitchat_test_support::clock::in_virtual_time;
use chitchat_test_support::size::{quick_or_full, skips_in_quick_run};
use chitchat_test_support::wait::until;
use hyper_util::client::legacy;
use hyper_util::rt::TokioExecutor;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tower::{Service, ServiceExt as _};

use super::members::{CLUSTER, IPV4, Kind, Member, join};
use super::on_each_transport;
use super::service::{API, SLOW, request};
use crate::secure::harness::material;

const IDS: [&str; 3] = ["0", "1", "2"];

/// The credentials of a node in one step of a rotation, by the node's index.
type Step<'a> = &'a dyn Fn(usize) -> TlsConfigBuilder;

struct Loaded {
    members: Vec<Member>,
    /// The number of finished requests of each caller.
    finished: Vec<Arc<AtomicUsize>>,
    failures: Arc<Mutex<Vec<String>>>,
    callers: JoinSet<()>,
}

impl Loaded {
    async fn start(kind: Kind, credentials: Step<'_>) -> Loaded {
        Loaded::with_clients(kind, credentials, |member| member.client.clone()).await
    }

    async fn with_clients<C>(kind: Kind, credentials: Step<'_>, client: fn(&Member) -> C) -> Loaded
    where
        C: Service<Request, Future: Send, Error: Into<BoxError>> + Clone + Send + 'static,
    {
        let mut members = Vec::new();
        for (index, id) in IDS.iter().enumerate().take(quick_or_full(2, 3)) {
            join(&mut members, kind, id, &[IPV4], credentials(index).build().unwrap()).await;
        }

        let ids = &IDS[..members.len()];
        let clients: Vec<C> = members.iter().map(client).collect();
        let mut loaded =
            Loaded { members, finished: vec![], failures: Arc::default(), callers: JoinSet::new() };
        for (from, client) in ids.iter().zip(clients) {
            for to in ids.iter().filter(|to| *to != from) {
                // Out of step, so that the connection is never idle.
                for _ in 0..2 {
                    loaded.add_caller(client.clone(), to);
                    sleep(SLOW / 2).await;
                }
            }
        }
        loaded
    }

    fn add_caller<C>(&mut self, client: C, to: &'static str)
    where
        C: Service<Request, Future: Send, Error: Into<BoxError>> + Clone + Send + 'static,
    {
        let (finished, failures) = (Arc::new(AtomicUsize::new(0)), Arc::clone(&self.failures));
        self.finished.push(Arc::clone(&finished));
        self.callers.spawn(async move {
            loop {
                let reply = client.clone().oneshot(request(to, "/slow")).await;
                if let Some(error) = reply.err().map(Into::<BoxError>::into) {
                    failures.lock().unwrap().push(format!("{error:?}"));
                }
                finished.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
            }
        });
    }

    /// Waits until each caller has begun and finished a request.
    async fn pass_round(&self) {
        let due: Vec<_> = self.finished.iter().map(|it| it.load(Ordering::Relaxed) + 2).collect();
        for (finished, due) in self.finished.iter().zip(due) {
            until("a round of requests", || finished.load(Ordering::Relaxed) >= due).await;
        }
    }

    async fn reload(&self, credentials: Step<'_>) {
        for (index, member) in self.members.iter().enumerate() {
            member.tls.reconfigure(credentials(index)).unwrap();
            self.pass_round().await;
        }
    }

    /// After each step, waits until all nodes have seen it, as `chitchat trust` does.
    async fn rotate(&self, steps: &[Step<'_>]) {
        let seen = |by: &Member, of: &Member| by.node.snapshot().node(&of.id)?.certificate();
        for step in steps {
            let before: Vec<_> = self.members.iter().map(|it| seen(it, it)).collect();
            self.reload(*step).await;

            for (of, before) in self.members.iter().zip(before) {
                let has_seen = |by| seen(by, of).is_some_and(|now| Some(now) != before);
                until("all have seen the step", || self.members.iter().all(has_seen)).await;
            }
        }
    }

    async fn failures(self) -> Vec<String> {
        self.pass_round().await;
        self.failures.lock().unwrap().clone()
    }
}

async fn rotate_secret(loaded: &Loaded, old: &str) {
    let new = generate_secret().unwrap();
    for secrets in [format!("{old},{new}"), format!("{new},{old}"), new] {
        loaded.rotate(&[&|_| TlsConfig::builder().secret(&secrets)]).await;
    }
}

on_each_transport!(no_request_fails_in_a_renewal_after_which_the_old_certificates_are_revoked);
async fn no_request_fails_in_a_renewal_after_which_the_old_certificates_are_revoked(kind: Kind) {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let (now, hour) = (SystemTime::now(), Duration::from_hours(1));
    let issue =
        |id, hours| ca.issue_with(IssueOptions::new(id).validity(now - hour, now + hour * hours));
    let [old, new] = [1, 2].map(|hours| IDS.map(|id| issue(id, hours).unwrap()));
    let list = ca.revoke(&old.each_ref()).unwrap();

    let loaded = Loaded::start(kind, &|node| old[node].tls_config_builder()).await;
    loaded.rotate(&[&|node| new[node].tls_config_builder()]).await;
    loaded.reload(&|node| new[node].tls_config_builder().crls([list.der().clone()])).await;
    assert_eq!(loaded.failures().await, [""; 0]);
}

on_each_transport!(no_request_fails_while_the_secret_is_rotated);
async fn no_request_fails_while_the_secret_is_rotated(kind: Kind) {
    if kind != Kind::Quic && skips_in_quick_run() {
        return;
    }
    let old = generate_secret().unwrap();
    let loaded = Loaded::start(kind, &|_| TlsConfig::builder().secret(&old)).await;
    rotate_secret(&loaded, &old).await;
    assert_eq!(loaded.failures().await, [""; 0]);
}

on_each_transport!(no_request_fails_while_the_ca_is_rotated);
async fn no_request_fails_while_the_ca_is_rotated(kind: Kind) {
    if kind != Kind::TcpTls && skips_in_quick_run() {
        return;
    }
    let [old, new] = [(); 2].map(|()| ClusterCa::generate(CLUSTER).unwrap());
    let issued = |ca, also_trusted: &[&ClusterCa], node: usize| {
        TlsConfig::builder().der(material(ca, IDS[node], also_trusted))
    };

    let loaded = Loaded::start(kind, &|node| issued(&old, &[], node)).await;
    loaded
        .rotate(&[&|node| issued(&old, &[&new], node), &|node| issued(&new, &[&old], node)])
        .await;
    loaded.rotate(&[&|node| issued(&new, &[], node)]).await;
    assert_eq!(loaded.failures().await, [""; 0]);
}

on_each_transport!(no_request_fails_while_a_ca_replaces_the_secret);
async fn no_request_fails_while_a_ca_replaces_the_secret(kind: Kind) {
    if kind != Kind::Auto && skips_in_quick_run() {
        return;
    }
    let (secret, ca) = (generate_secret().unwrap(), ClusterCa::generate(CLUSTER).unwrap());
    let folder = tempfile::tempdir().unwrap();
    let files =
        IDS.map(|id| ca.issue(id).unwrap().write_pem_files(folder.path().join(id)).unwrap());
    let with_secret = |_| TlsConfig::builder().secret(&secret);
    let with_files = |node: usize| {
        TlsConfig::builder().pem_files(&files[node].ca, &files[node].cert, &files[node].key)
    };

    let loaded = Loaded::start(kind, &with_secret).await;
    loaded.rotate(&[&|node| with_secret(node).ca_file(&files[node].ca)]).await;
    loaded.rotate(&[&|node| with_files(node).secret(&secret), &with_files]).await;
    assert_eq!(loaded.failures().await, [""; 0]);
}

/// The manual warns of this, and it shows that the tests above can fail.
#[test]
fn a_rotation_fails_requests_on_a_connection_that_is_not_retired() {
    in_virtual_time(Box::pin(async {
        let old = generate_secret().unwrap();
        let client = |member: &Member| {
            let mut builder = legacy::Client::builder(TokioExecutor::new());
            builder.http2_only(true).build(member.node.connector(API))
        };
        let secret = |_| TlsConfig::builder().secret(&old);

        let loaded = Loaded::with_clients(Kind::Quic, &secret, client).await;
        rotate_secret(&loaded, &old).await;
        assert_ne!(loaded.failures().await, [""; 0]);
    }));
}
