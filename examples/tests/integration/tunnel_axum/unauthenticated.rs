//! Clients that upgrade without valid credentials, and ask for the state regardless.

use std::sync::Arc;

use chitchat::protocol::{Config, LinkLimits, Node, Timestamp};
use chitchat::tls::{ClusterCa, IssueOptions};
use chitchat_test_support::clock::in_virtual_time;
use chitchat_test_support::wait::until;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::ResolvesClientCert;
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{ClientConfig, SignatureScheme};

use super::*;

const PREFACE: &[u8] = b"\xc8\x17TCP\x01\0\0\x06client";
/// The kind of the frame that explains a rejection.
const GOODBYE: u8 = 3;

#[derive(Debug)]
struct NoCertificate;

impl ResolvesClientCert for NoCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}

/// Returns the preface, and a frame with a new node's first request.
fn request(to: SocketAddr) -> Vec<u8> {
    let mut config = Config::new("c", "client");
    config.wall_clock_ms = 1_700_000_000_000;
    let mut node = Node::new(config, LinkLimits::new(65_536, 1 << 20), 7, Timestamp::ZERO).unwrap();
    node.set_seed_addrs(vec![to]);
    node.handle_timeout(Timestamp::ZERO);

    let message = node.poll_transmit().unwrap().bytes;
    [PREFACE, &[0], &u16::try_from(message.len()).unwrap().to_be_bytes(), &message].concat()
}

/// Sends a request, and returns all that arrives inside TLS.
async fn response_to(config: ClientConfig, addr: SocketAddr) -> Vec<u8> {
    let handshake =
        TlsConnector::from(Arc::new(config)).connect(addr.ip().into(), upgraded(addr).await);
    // In TLS 1.3, a client finishes its handshake before the server has verified it.
    let mut stream = handshake.await.unwrap();
    let _ = stream.write_all(&request(addr)).await;

    let mut response = Vec::new();
    let _ = timeout(Duration::from_secs(1), stream.read_to_end(&mut response)).await;
    response
}

#[test]
fn a_client_without_valid_credentials_receives_no_state() {
    in_virtual_time(async {
        let ca = ClusterCa::generate("c").unwrap();
        let [own, valid, revoked] = ["a", "client", "client"].map(|id| ca.issue(id).unwrap());
        let foreign = ca.issue_with(IssueOptions::new("client").cluster_id("other")).unwrap();

        let tls = own.tls_config().unwrap();
        let list = ca.revoke(&[&revoked]).unwrap();
        tls.update(own.material().with_crls(vec![list.der().clone()])).unwrap();
        let (node, _) = start("a", tls, &[]).await;
        let addr = node.local_addrs()[0];

        let [valid, revoked, foreign] =
            [(valid, "c"), (revoked, "c"), (foreign, "other")].map(|(issued, cluster)| {
                let identity = issued.tls_config().unwrap().bind(cluster, "client").unwrap();
                identity.current().client_config(b"chitchat/1")
            });
        let mut anonymous = valid.clone();
        anonymous.client_auth_cert_resolver = Arc::new(NoCertificate);

        for (config, kind) in
            [(anonymous, "no_certificate"), (revoked, "revoked"), (foreign, "wrong_cluster")]
        {
            match &response_to(config, addr).await[..] {
                [] => {}
                [GOODBYE, high, low, reason @ ..] => {
                    assert_eq!(reason.len(), usize::from(u16::from_be_bytes([*high, *low])));
                }
                more => panic!("{kind}: received {more:?}"),
            }
            until(kind, || node.stats().transport.identities_rejected.contains_key(kind)).await;
        }
        assert_eq!(node.stats().transport.messages_received, 0);

        // The same request gets through with valid credentials.
        assert!(response_to(valid, addr).await.starts_with(&PREFACE[..6]));
        assert_eq!(node.stats().transport.messages_received, 1);
    });
}
