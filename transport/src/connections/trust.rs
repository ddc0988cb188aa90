//! Applies changes of credentials to open connections.
//!
//! Peers are verified again when the trusted CAs or revocation lists change, or their certificates
//! expire. Connections are replaced after this node's certificate has changed. An *epoch* is a
//! version number: one covers the credentials as a whole, and the *leaf epoch* only this node's
//! certificate.
//!
//! The [`Hub`] holds a transport's connections, each as a [`Link`]. To replace one, it is
//! *retired*: it finishes sending (*drains*) and closes, and the next message dials a new one.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use chitchat_tls::{Credentials, CredentialsEvent, IdentityError, NodeTls, PeerIdentity, PeerRole};
use rand::RngExt;
use rustls::pki_types::CertificateDer;
use tokio::time::{Instant, sleep};

use crate::connections::code::CloseCode;
use crate::connections::hub::Hub;
use crate::connections::link::{Link, RemoteNode};
use crate::connections::lock;
use crate::connections::protocol::{Links, Protocol, Wire};
use crate::streams::Standing;
use crate::{CredentialsReport, EventSink, Report};

/// The longest time between two checks for expired certificates and connections to replace, and so
/// how long an expired peer may stay connected. It is longer than the default gossip interval, so
/// that a round usually triggers the check, and no timer wakes an idle process.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// After our certificate has changed, each connection is replaced at a random time within this
/// span. It covers several checks, so that the handshakes do not all happen at once. Much longer,
/// and the old certificate could expire before peers have seen the new one.
const REPLACE_WITHIN: Duration = Duration::from_secs(5);
/// When to repeat a report for which the node's queue had no room. Without a delay, the task would
/// spin while the node is already overloaded. A long one would postpone the verification of members
/// after a reload.
const REPORT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The verified identity and certificate chain of a peer.
#[derive(Debug)]
pub struct Proof {
    /// The peer's identity.
    pub identity: PeerIdentity,
    role: PeerRole,
    /// Its certificate chain, to verify it again.
    chain: Vec<CertificateDer<'static>>,
    /// The version of the credentials with which it was last verified.
    verified_epoch: AtomicU64,
    /// The version of this node's certificate that the peer has seen.
    leaf_epoch: u64,
}

impl Proof {
    /// Verifies that `chain` identifies a node of the cluster, which must be `expected`, if given.
    ///
    /// `leaf_epoch` is the version of the certificate that the peer has seen, which may be older
    /// than `credentials`.
    ///
    /// # Errors
    ///
    /// Returns the reason why the peer is rejected.
    pub fn of(
        credentials: &Credentials,
        chain: Vec<CertificateDer<'static>>,
        role: PeerRole,
        expected: Option<&str>,
        leaf_epoch: u64,
    ) -> Result<Self, IdentityError> {
        let identity = credentials.authorize(&chain, role, SystemTime::now(), expected)?;
        let verified_epoch = AtomicU64::new(credentials.epoch());
        Ok(Self { identity, role, chain, verified_epoch, leaf_epoch })
    }

    /// Returns the version of this node's certificate that the peer has seen.
    #[must_use]
    pub fn leaf_epoch(&self) -> u64 {
        self.leaf_epoch
    }

    /// Verifies the peer again if the credentials have changed, or its certificate has expired.
    ///
    /// Each connection records its own epoch, because it may have been verified before a reload,
    /// and added after it. A failure is reported only once, so the caller must close the connection.
    fn verify_again(&self, credentials: &Credentials) -> Result<(), IdentityError> {
        let now = SystemTime::now();
        let epoch = credentials.epoch();
        let previous_epoch = self.verified_epoch.swap(epoch, Ordering::Relaxed);
        let is_still_valid = previous_epoch == epoch && self.identity.not_after >= now;
        if is_still_valid {
            return Ok(());
        }

        credentials.authorize(&self.chain, self.role, now, Some(&self.identity.node_id)).map(drop)
    }

    /// Returns what these credentials mean for the connection of a stream.
    pub(crate) fn standing(&self, credentials: &Credentials) -> Standing {
        match self.verify_again(credentials) {
            Err(error) => Standing::Untrusted(error.to_string().into()),
            Ok(()) if self.leaf_epoch != credentials.leaf_epoch() => Standing::Renewed,
            Ok(()) => Standing::Current,
        }
    }
}

impl<W> Link<W> {
    /// Returns the peer's proof; `None` if peers are not verified.
    #[must_use]
    pub fn proof(&self) -> Option<&Proof> {
        match &self.node {
            RemoteNode::Verified(proof) => Some(proof),
            RemoteNode::Claimed(_) => None,
        }
    }
}

/// Holds the reason why a certificate was rejected, which the TLS error does not include.
#[derive(Clone, Debug, Default)]
pub struct RejectionSlot(Arc<Mutex<Option<IdentityError>>>);

impl RejectionSlot {
    /// Stores the reason.
    pub fn put(&self, error: &IdentityError) {
        *lock(&self.0) = Some(error.clone());
    }

    /// Takes the reason, if the peer was rejected.
    #[must_use]
    pub fn take(&self) -> Option<IdentityError> {
        lock(&self.0).take()
    }
}

/// Counts and reports that this node has rejected the identity of the peer at `addr`.
pub(crate) fn report_rejected(
    sink: &EventSink,
    addr: SocketAddr,
    expected: Option<Arc<str>>,
    error: &IdentityError,
) {
    sink.tell(count_rejected(sink, addr, expected, error));
}

/// Counts a rejected identity, and returns the report for the caller to deliver.
pub(crate) fn count_rejected(
    sink: &EventSink,
    addr: SocketAddr,
    expected: Option<Arc<str>>,
    error: &IdentityError,
) -> Report {
    sink.counters.identity_rejected(error.kind());
    Report::IdentityRejected {
        addr,
        expected,
        presented: error.presented().map(Arc::from),
        reason: error.to_string().into(),
    }
}

/// Starts to watch the certificates, and to close connections that they no longer allow.
pub(crate) fn start<P: Protocol>(hub: &Arc<Hub<P>>, tls: &NodeTls) {
    let watched_tls = tls.clone();
    let report_hub = Arc::clone(hub);
    hub.spawn_essential(async move {
        let report = |event| {
            let Some(report) = credentials_report(event) else { return };
            let hub = Arc::clone(&report_hub);
            // After a reload, the node verifies its members again, so this report must not be lost.
            report_hub.spawn(async move {
                while !hub.sink.try_tell(Report::Credentials(report.clone())) {
                    sleep(REPORT_RETRY_DELAY).await;
                }
            });
        };
        watched_tls.run(report).await;
    });

    hub.spawn_essential(enforce(Arc::clone(hub), tls.clone()));
}

/// Closes connections whose peer is no longer trusted, and retires those with our old certificate.
async fn enforce<P: Protocol>(hub: Arc<Hub<P>>, tls: NodeTls) {
    let mut epochs = tls.subscribe();
    let mut replacements = Replacements::default();

    loop {
        tokio::select! {
            () = hub.pulse.next(CHECK_INTERVAL) => {}
            // Disconnect revoked peers immediately.
            Ok(()) = epochs.changed() => {}
        }

        let now = Instant::now();
        let credentials = tls.current();
        let links = hub.connections().open();
        verify_again(&links, &credentials, |link, error| {
            report_rejected(&hub.sink, link.remote(), Some(Arc::clone(link.node_id())), error);
        });

        for link in replacements.due(&links, &credentials, now) {
            hub.connections().retire(&link, now);
        }
        if let Some(streams) = hub.streams.get() {
            streams.apply_credentials();
        }
    }
}

/// Closes the connections whose peer no longer passes verification, and calls `rejected` for each,
/// unless a rotation can explain it.
fn verify_again<W: Wire>(
    links: &Links<W>,
    credentials: &Credentials,
    rejected: impl Fn(&Link<W>, &IdentityError),
) {
    for (link, _) in links {
        let Some(proof) = link.proof() else { continue };
        match proof.verify_again(credentials) {
            Ok(()) => {}
            // In a rotation, the peer has a new certificate by now, which this connection does not
            // show. If it has none, its next handshake is rejected and reported.
            Err(error) if has_lost_issuer(&error) => link.close(CloseCode::Normal, ""),
            Err(error) => {
                link.close(CloseCode::of(&error), &error.to_string());
                rejected(link, &error);
            }
        }
    }
}

/// Returns whether a certificate that was valid has failed because its CA or secret was dropped.
fn has_lost_issuer(error: &IdentityError) -> bool {
    use IdentityError::{BadSignature, UnknownIssuer, WrongSecret};

    // A signature fails if the new CA has the name of the old one.
    matches!(error, UnknownIssuer { .. } | WrongSecret { .. } | BadSignature { .. })
}

/// When to replace each connection, by token, whose peer has seen an old certificate of this node.
///
/// Peers should see the new certificate before the old one expires.
#[derive(Debug, Default)]
struct Replacements(HashMap<u64, Instant>);

impl Replacements {
    /// Schedules newly outdated connections, and returns those that are due for replacement.
    fn due<W: Wire>(
        &mut self,
        links: &Links<W>,
        credentials: &Credentials,
        now: Instant,
    ) -> Vec<Arc<Link<W>>> {
        let epoch = credentials.leaf_epoch();
        let outdated = |link: &Link<W>| link.proof().is_some_and(|proof| proof.leaf_epoch != epoch);

        let mut due = Vec::new();
        for (link, is_draining) in links.iter().filter(|(link, _)| outdated(link)) {
            let soon = || now + REPLACE_WITHIN.mul_f64(rand::rng().random_range(0.0..1.0));
            let at = *self.0.entry(link.token).or_insert_with(soon);
            if at <= now && !is_draining {
                due.push(Arc::clone(link));
            }
        }

        if !self.0.is_empty() {
            let known: HashSet<u64> = links.iter().map(|(link, _)| link.token).collect();
            self.0.retain(|token, _| known.contains(token));
        }
        due
    }
}

/// Converts a credentials event to a report for the node.
fn credentials_report(event: CredentialsEvent) -> Option<CredentialsReport> {
    Some(match event {
        CredentialsEvent::Reloaded { not_after } => CredentialsReport::Reloaded { not_after },
        CredentialsEvent::ReloadFailed { reason } => CredentialsReport::ReloadFailed { reason },
        CredentialsEvent::Expiring { not_after } => CredentialsReport::Expiring { not_after },
        CredentialsEvent::StaleRevocationList { issuer, next_update } => {
            CredentialsReport::StaleRevocationList { issuer, next_update }
        }
        _ => return None,
    })
}
