//! Revocation lists of an intermediate CA that has received a new key under its old name.

use std::fs;

use chitchat_tls::{
    CaOptions, ClusterCa, NodeCertificate, PeerRole, RevocationListError, RevocationListOptions,
    TlsConfig, TlsError, TlsMaterial,
};
use rustls::pki_types::CertificateRevocationListDer;
use tempfile::TempDir;

use crate::common::{ca, in_days, now};

type List = CertificateRevocationListDer<'static>;

/// One key of the intermediate CA, and two of its nodes.
struct Issuer {
    ca: ClusterCa,
    good: NodeCertificate,
    bad: NodeCertificate,
}

impl Issuer {
    fn below(root: &ClusterCa) -> Issuer {
        let ca = root.intermediate(CaOptions::default().common_name("issuing")).unwrap();
        let [good, bad] = ["good", "bad"].map(|id| ca.issue(id).unwrap());
        Issuer { ca, good, bad }
    }

    fn numbered_list(&self, number: u64, revoked: &NodeCertificate) -> List {
        let options = RevocationListOptions::default().number(number);
        self.ca.revoke_with(&[revoked], options).unwrap().der().clone()
    }

    fn list(&self) -> List {
        self.numbered_list(5, &self.bad)
    }

    /// Returns a newer list with this key's identifier, but an invalid signature.
    fn forged_list(&self) -> List {
        let mut der = self.numbered_list(9, &self.good).to_vec();
        *der.last_mut().unwrap() ^= 1;
        der.into()
    }

    /// Returns a list that claims to be signed with ECDSA and SHA-224.
    fn unsupported_list(&self, number: u64) -> List {
        const ECDSA_WITH_SHA2: &[u8] = b"\x2a\x86\x48\xce\x3d\x04\x03";
        let mut der = self.numbered_list(number, &self.good).to_vec();
        for at in 0..der.len() {
            if der[..at].ends_with(ECDSA_WITH_SHA2) {
                der[at] = 1;
            }
        }
        der.into()
    }

    /// Returns an empty list with a distribution point, which the other lists lack.
    fn list_of_another_scope(&self) -> List {
        let uris = vec!["http://example.org/other.crl".to_owned()];
        let params = rcgen::CertificateRevocationListParams {
            this_update: in_days(1).into(),
            next_update: in_days(2).into(),
            crl_number: 1.into(),
            issuing_distribution_point: Some(rcgen::CrlIssuingDistributionPoint {
                distribution_point: rcgen::CrlDistributionPoint { uris },
                scope: None,
            }),
            revoked_certs: Vec::new(),
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };

        let key = rcgen::KeyPair::from_pem(&self.ca.key_pem()).unwrap();
        let signer = rcgen::Issuer::from_ca_cert_der(self.ca.certificate(), key).unwrap();
        params.signed_by(&signer).unwrap().into()
    }

    /// Returns how a node treats `good` and `bad`.
    fn verdicts(&self, config: &TlsConfig) -> [&'static str; 2] {
        let us = config.bind_unchecked("c", "us").unwrap().current();
        [&self.good, &self.bad].map(|peer| {
            let verdict = us.authorize(peer.chain(), PeerRole::Dialler, now(), None);
            verdict.map_or_else(|error| error.kind(), |_| "accepted")
        })
    }
}

const LIST_APPLIES: [&str; 2] = ["accepted", "revoked"];

fn hierarchy<const KEYS: usize>() -> (ClusterCa, [Issuer; KEYS]) {
    let root = ca();
    let issuers = std::array::from_fn(|_| Issuer::below(&root));
    (root, issuers)
}

fn material(file: &[&ClusterCa], lists: &[List]) -> TlsMaterial {
    let own = file[0].issue("us").unwrap();
    let anchors = file.iter().map(|ca| ca.certificate().clone()).collect();
    TlsMaterial::new(anchors, own.chain().to_vec(), own.private_key()).with_crls(lists.to_vec())
}

fn load(file: &[&ClusterCa], lists: &[List]) -> Result<TlsConfig, TlsError> {
    TlsConfig::builder().der(material(file, lists)).build()
}

/// Loads a CA file to which the lists of `issuers` are appended.
fn load_appended(file: &[&ClusterCa], issuers: &[&Issuer]) -> TlsConfig {
    let mut content: String = file.iter().map(|ca| ca.certificate_pem()).collect();
    for issuer in issuers {
        content.push_str(issuer.ca.revoke(&[&issuer.bad]).unwrap().pem());
    }

    let directory = TempDir::new().unwrap();
    let files = file[0].issue("us").unwrap().write_pem_files(&directory).unwrap();
    fs::write(&files.ca, content).unwrap();
    TlsConfig::from_pem_files(files.ca, files.cert, files.key).unwrap()
}

fn is_not_signed<T>(result: Result<T, TlsError>) -> bool {
    matches!(result, Err(TlsError::RevocationList(RevocationListError::NotSigned { .. })))
}

/// Returns a list that `signer` has signed, whoever has issued the certificates.
fn list_by(signer: &ClusterCa, serials: &[&[u8]]) -> List {
    let options = RevocationListOptions::default().number(7).serials(serials.iter().copied());
    signer.revoke_with(&[], options).unwrap().der().clone()
}

#[track_caller]
fn assert_one_warning(config: &TlsConfig, parts: &[&str]) {
    let warnings = config.warnings();
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(parts.iter().all(|part| warnings[0].contains(part)), "{warnings:?}");
}

#[test]
fn the_lists_of_both_keys_apply_whichever_are_in_the_ca_file() {
    let (root, [old, new]) = hierarchy();
    let superseded = old.numbered_list(4, &old.good);
    let mut lists = [superseded, old.list(), new.list(), root.revoke(&[]).unwrap().der().clone()];

    for file in [&[&root][..], &[&new.ca, &root], &[&root, &old.ca], &[&root, &old.ca, &new.ca]] {
        for is_required in [false, false, true, true] {
            lists.reverse();
            let builder = TlsConfig::builder().der(material(file, &lists));
            let config = builder.crl_required(is_required).build().unwrap();

            assert_eq!([old.verdicts(&config), new.verdicts(&config)], [LIST_APPLIES; 2]);
            assert_eq!(config.warnings(), [""; 0]);
            assert_eq!(config.bind("c", "us").unwrap().current().revocation_lists().count(), 3);
        }
    }
}

#[test]
fn an_appended_list_applies_only_if_its_key_is_in_the_ca_file_too() {
    let (root, [old, new]) = hierarchy();
    let config = load_appended(&[&root, &new.ca], &[&old, &new]);
    assert_eq!(old.verdicts(&config), ["bad_signature"; 2]);
    assert!(config.warnings()[0].contains("revokes nothing"));

    let config = load_appended(&[&root, &old.ca, &new.ca], &[&old, &new]);
    assert_eq!([old.verdicts(&config), new.verdicts(&config)], [LIST_APPLIES; 2]);
    assert_eq!(config.warnings(), [""; 0]);
}

#[test]
fn an_appended_list_of_an_unknown_key_locks_nobody_out() {
    let (root, [unknown, without_list, old, new]) = hierarchy();

    for config in [
        load_appended(&[&root, &without_list.ca], &[&unknown]),
        load_appended(&[&root, &old.ca, &new.ca], &[&unknown, &old, &new]),
    ] {
        assert_eq!(without_list.verdicts(&config), ["accepted"; 2]);
        assert!(config.warnings()[0].contains("revokes nothing"));
    }
}

#[test]
fn a_forged_list_neither_revokes_a_node_nor_supersedes_a_genuine_list() {
    let (root, [old, new]) = hierarchy();
    let mut lists = [old.list(), new.list(), old.forged_list(), old.numbered_list(4, &old.good)];

    for file in [&[&root][..], &[&root, &new.ca]] {
        for _ in 0..lists.len() {
            lists.rotate_left(1);
            let config = load(file, &lists).unwrap();
            assert_eq!([old.verdicts(&config), new.verdicts(&config)], [LIST_APPLIES; 2]);
        }
    }
}

/// webpki reads only the most recent list, which here is valid and empty.
#[test]
fn a_forged_list_hides_no_revocation_behind_a_list_of_another_scope() {
    let (root, [issuer]) = hierarchy();
    let mut lists = [issuer.list(), issuer.forged_list(), issuer.list_of_another_scope()];

    for _ in 0..lists.len() {
        lists.rotate_left(1);
        assert_eq!(issuer.verdicts(&load(&[&root], &lists).unwrap()), LIST_APPLIES);
    }
}

#[test]
fn a_forged_list_in_place_of_the_old_keys_list_readmits_nobody() {
    let (root, [old, new, newest]) = hierarchy();
    let lists = [old.forged_list(), new.list(), newest.list()];

    for file in [&[&root, &new.ca][..], &[&root, &new.ca, &newest.ca]] {
        let config = load(file, &lists).unwrap();
        assert_eq!(old.verdicts(&config), ["bad_signature"; 2]);
        assert_eq!(new.verdicts(&config), LIST_APPLIES);
    }
}

#[test]
fn a_reload_does_not_replace_the_list_of_a_trusted_ca_with_an_unverified_one() {
    let (root, [unknown, old, new]) = hierarchy();
    let file = [&root, &old.ca, &new.ca];
    let config = load(&file, &[old.list(), new.list()]).unwrap();

    for lists in [
        vec![unknown.list()],
        vec![old.list(), unknown.list()],
        vec![old.list(), new.list(), new.forged_list()],
    ] {
        assert!(is_not_signed(config.update(material(&file, &lists))));
        assert_eq!(new.verdicts(&config), LIST_APPLIES);
    }
}

#[test]
fn the_list_of_another_key_is_rejected_if_the_cas_issuer_is_not_trusted() {
    let (_, [old, new]) = hierarchy();
    assert!(is_not_signed(load(&[&new.ca, &ca()], &[old.list(), new.list()])));
}

/// Loading it would drop its revocations silently, because it is no alternative to any list.
#[test]
fn the_list_of_another_key_is_rejected_if_it_has_another_scope() {
    let (root, [old, new]) = hierarchy();
    let lists = [old.list_of_another_scope(), old.list(), new.list()];

    assert!(is_not_signed(load(&[&root, &new.ca], &lists)));
    load(&[&root, &old.ca, &new.ca], &lists).unwrap();
}

#[test]
fn a_revocation_by_another_key_causes_a_warning_until_it_is_corrected() {
    let (root, [old, new]) = hierarchy();
    let of_new_key = list_by(&new.ca, &[old.bad.serial()]);

    for file in [&[&root][..], &[&root, &new.ca], &[&root, &old.ca], &[&root, &old.ca, &new.ca]] {
        let config = load(file, &[list_by(&old.ca, &[]), of_new_key.clone()]).unwrap();
        assert_eq!(old.verdicts(&config), ["accepted"; 2]);
        assert_one_warning(&config, &["chitchat://c/bad stays trusted", "CN=issuing", "number 7"]);

        config.update(material(file, &[old.list(), of_new_key.clone()])).unwrap();
        assert_eq!(old.verdicts(&config), LIST_APPLIES);
        assert_eq!(config.warnings(), [""; 0]);
    }
}

#[test]
fn the_revocation_of_a_ca_by_another_key_of_its_root_causes_a_warning() {
    let options = || CaOptions::default().common_name("root");
    let [old, new] = [(); 2].map(|()| ClusterCa::generate_with("c", options()).unwrap());
    let issuer = Issuer::below(&old);
    let lists = [list_by(&new, &[issuer.ca.serial()])];

    for file in [&[&old, &new][..], &[&old, &new, &issuer.ca]] {
        let config = load(file, &lists).unwrap();
        assert_eq!(issuer.verdicts(&config), ["accepted"; 2]);
        assert_one_warning(&config, &["CN=issuing", "stays trusted"]);
    }
}

#[test]
fn a_revocation_on_a_damaged_list_causes_a_warning() {
    let (root, [issuer]) = hierarchy();
    let config = load(&[&root], &[issuer.list(), issuer.forged_list()]).unwrap();

    assert_eq!(issuer.verdicts(&config), LIST_APPLIES);
    assert_one_warning(&config, &["chitchat://c/good stays trusted", "number 9"]);
}

#[test]
fn warnings_about_ignored_revocations_are_bounded() {
    let (root, [old, new]) = hierarchy();
    let peers = [(); 17].map(|()| old.ca.issue("peer").unwrap());
    let list = list_by(&new.ca, &peers.each_ref().map(NodeCertificate::serial));
    let config = load(&[&root], &[old.list(), list]).unwrap();

    let us = config.bind("c", "us").unwrap().current();
    for peer in &peers {
        us.authorize(peer.chain(), PeerRole::Dialler, now(), None).unwrap();
    }
    assert_eq!(config.warnings().len(), 16);
}

#[test]
fn a_list_with_an_unsupported_algorithm_is_reported_unless_it_is_superseded() {
    let (root, [issuer]) = hierarchy();
    let mut lists = [issuer.list(), issuer.unsupported_list(6), issuer.unsupported_list(4)];
    assert_eq!(load(&[&root], &[issuer.list(), lists[2].clone()]).unwrap().warnings(), [""; 0]);

    for _ in 0..lists.len() {
        lists.rotate_left(1);
        let config = load(&[&root], &lists).unwrap();
        assert_one_warning(&config, &["CN=issuing", "number 6", "ECDSA with SHA-224"]);
        assert_eq!(issuer.verdicts(&config), LIST_APPLIES);

        let us = config.bind("c", "us").unwrap().current();
        let in_use: Vec<_> = us.revocation_lists().map(|list| list.number.as_deref()).collect();
        assert_eq!(in_use, [Some("5")]);
    }
}
