//! CA files that list the nodes' own certificates.

use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Duration;

use chitchat_notary::NotaryError;
use chitchat_tls::__internal::ca_summary;
use chitchat_tls::{NodeTls, TlsConfig, TlsMaterial, node_san};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::common::{Handshake, in_days};

const CLUSTER: &str = "c";
const MARKED_AS_CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

struct Party {
    id: &'static str,
    params: CertificateParams,
    key: KeyPair,
}

impl Party {
    fn new(id: &'static str, is_ca: IsCa) -> Party {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, id);
        params.subject_alt_names = vec![SanType::URI(node_san(CLUSTER, id).try_into().unwrap())];
        params.is_ca = is_ca;
        Party { id, params, key: KeyPair::generate().unwrap() }
    }

    fn signed_by(&self, issuer: &Party) -> CertificateDer<'static> {
        let issuer = Issuer::from_params(&issuer.params, &issuer.key);
        self.params.signed_by(&self.key, &issuer).unwrap().der().clone()
    }

    fn config(
        &self,
        chain: &[&CertificateDer<'static>],
        file: &[&CertificateDer<'static>],
    ) -> TlsConfig {
        let [chain, file] = [chain, file].map(|list| list.iter().copied().cloned().collect());
        let key = PrivateKeyDer::Pkcs8(self.key.serialize_der().into());
        TlsConfig::builder().der(TlsMaterial::new(file, chain, key)).build().unwrap()
    }

    fn config_with_dns_names(&self, issuer: &Party) -> TlsConfig {
        let key = PrivateKeyDer::Pkcs8(self.key.serialize_der().into());
        let (file, chain) = (vec![issuer.signed_by(issuer)], vec![self.signed_by(issuer)]);
        let builder = TlsConfig::builder().der(TlsMaterial::new(file, chain, key));
        builder.san_template("DNS:{node_id}.{cluster_id}.example.org").build().unwrap()
    }

    fn node(&self, own: &CertificateDer<'static>, file: &[&CertificateDer<'static>]) -> NodeTls {
        self.config(&[own], file).bind(CLUSTER, self.id).unwrap()
    }
}

fn admit(us: &NodeTls, peer: &NodeTls) -> Result<(), NotaryError> {
    let credential = peer.notary().unwrap().issue(b"claim").unwrap();
    us.notary().unwrap().admit(peer.node_id(), b"claim", &credential, Duration::ZERO).map(drop)
}

#[test]
fn listed_nodes_accept_each_other_without_a_warning() {
    for marking in [IsCa::ExplicitNoCa, IsCa::NoCa] {
        let [a, b] = ["a", "b"].map(|id| Party::new(id, marking));
        let file = [&a.signed_by(&a), &b.signed_by(&b)];
        let (us, peer) = (a.node(file[0], &file), b.node(file[1], &file));

        assert!(Handshake::between(&us, &peer).succeeded());
        assert_eq!(admit(&us, &peer), Ok(()));
        assert_eq!(a.config(&[file[0]], &file).warnings(), [""; 0]);
    }
}

#[test]
fn a_listed_node_cannot_issue_a_certificate() {
    for marking in [IsCa::ExplicitNoCa, IsCa::NoCa] {
        let [a, b, unlisted] = ["a", "b", "unlisted"].map(|id| Party::new(id, marking));
        let file = [&a.signed_by(&a), &b.signed_by(&b)];
        let us = a.node(file[0], &file);

        let issued = unlisted.signed_by(&b);
        let config = unlisted.config(&[&issued], &file);
        let error = config.bind(CLUSTER, "unlisted").unwrap_err().to_string();
        assert!(error.contains("is not in the CA file"), "{error}");

        let peer = config.bind_unchecked(CLUSTER, "unlisted").unwrap();
        assert!(Handshake::between(&peer, &us).server.is_err());
        assert!(Handshake::between(&us, &peer).client.is_err());
        // A node of 0.4.0 accepts it, and is not to blame for relaying it.
        assert_matches!(admit(&us, &peer), Err(NotaryError::Untrusted { .. }));

        let middle = Party::new("middle", MARKED_AS_CA);
        assert!(us.authorize_client(&[unlisted.signed_by(&middle), middle.signed_by(&b)]).is_err());
    }
}

#[test]
fn a_listed_node_cannot_give_its_own_key_another_name() {
    let [a, mut b] = ["a", "b"].map(|id| Party::new(id, IsCa::ExplicitNoCa));
    let file = [&a.signed_by(&a), &b.signed_by(&b)];
    let us = a.node(file[0], &file);

    b.params.subject_alt_names = a.params.subject_alt_names.clone();

    assert!(us.authorize_client(&[b.signed_by(&b)]).is_err());
}

#[test]
fn both_certificates_of_a_renewed_node_are_accepted_while_both_are_listed() {
    let [a, mut b] = ["a", "b"].map(|id| Party::new(id, IsCa::ExplicitNoCa));
    let (own, new) = (a.signed_by(&a), b.signed_by(&b));
    b.params.not_after = in_days(1).into();
    let old = b.signed_by(&b);

    let us = a.node(&own, &[&own, &old, &new]);

    for certificate in [&old, &new] {
        assert!(Handshake::between(&us, &b.node(certificate, &[&own, &old, &new])).succeeded());
    }
}

#[test]
fn a_node_certificate_that_is_marked_as_a_ca_can_issue_and_causes_a_warning() {
    let (issuer, a) = (Party::new("issuer", MARKED_AS_CA), Party::new("a", IsCa::ExplicitNoCa));

    let config = a.config(&[&a.signed_by(&issuer)], &[&issuer.signed_by(&issuer)]);

    config.bind(CLUSTER, "a").unwrap();
    assert_matches!(&config.warnings()[..], [only] if only.contains("(\"CN=issuer\")"));
}

#[test]
fn the_template_decides_whether_an_unmarked_certificate_names_a_node() {
    let [mut issuer, mut a] = ["issuer", "a"].map(|id| Party::new(id, IsCa::NoCa));
    a.params.subject_alt_names = vec![SanType::DnsName("a.c.example.org".try_into().unwrap())];

    for (name, can_issue) in [("b.c.example.org", false), ("pki.example.org", true)] {
        issuer.params.subject_alt_names = vec![SanType::DnsName(name.try_into().unwrap())];
        let config = a.config_with_dns_names(&issuer);

        assert_eq!(config.bind(CLUSTER, "a").is_ok(), can_issue, "{name}");
    }
}

#[test]
fn a_renewed_certificate_stands_in_for_the_old_one_only_if_it_is_a_ca() {
    for (marking, pinned) in [(MARKED_AS_CA, 1), (IsCa::ExplicitNoCa, 3)] {
        let (a, mut b) = (Party::new("a", IsCa::ExplicitNoCa), Party::new("b", marking));
        let (own, new) = (a.signed_by(&a), b.signed_by(&b));
        b.params.not_after = in_days(1).into();

        let credentials = a.node(&own, &[&own, &new, &b.signed_by(&b)]).current();

        let cas = ca_summary(&credentials);
        assert_eq!(BTreeSet::from_iter(cas.numbers.values()).len(), 2);
        assert_eq!(cas.pinned.len(), pinned);
    }
}

#[test]
fn a_ca_may_have_a_dns_name_that_fits_the_template() {
    let (mut root, mut a) = (Party::new("root", MARKED_AS_CA), Party::new("a", IsCa::NoCa));
    for (party, name) in [(&mut root, "ca.c.example.org"), (&mut a, "a.c.example.org")] {
        party.params.subject_alt_names = vec![SanType::DnsName(name.try_into().unwrap())];
    }

    assert_eq!(a.config_with_dns_names(&root).warnings(), [""; 0]);
}
