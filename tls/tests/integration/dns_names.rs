//! Node names from DNS names, and nodes with different templates.

use std::assert_matches;
use std::time::Duration;

use chitchat_notary::NotaryError;
use chitchat_tls::{
    ClusterCa, DEFAULT_SAN_TEMPLATE, IssueOptions, NodeTls, PeerRole, SanTemplate, TlsConfig,
    TlsError,
};

use crate::common::{ca, now};

const DNS: &str = "DNS:{node_id}.{cluster_id}.example.org";

fn config(ca: &ClusterCa, template: &str, sans: &[&str]) -> TlsConfig {
    let certificate = ca.issue_with(IssueOptions::new("a").sans(sans.iter().copied())).unwrap();
    certificate.tls_config_builder().san_template(template).build().unwrap()
}

fn node(ca: &ClusterCa, template: &str, sans: &[&str]) -> NodeTls {
    config(ca, template, sans).bind_unchecked("c", "a").unwrap()
}

#[test]
fn exactly_one_dns_name_must_match() {
    let ca = ca();
    let named = |template, sans: &[&str]| {
        let node = node(&ca, template, sans).current();
        let peer = node.authorize(node.chain(), PeerRole::Dialler, now(), None);
        peer.map_or_else(|error| error.kind().to_owned(), |peer| peer.node_id.to_string())
    };
    let own = "DNS:a.c.example.org";
    assert_eq!(named(DEFAULT_SAN_TEMPLATE, &[own]), "no_san");
    for (sans, expected) in [
        (&["DNS:A.C.Example.ORG"][..], "a"),
        (&[own, "DNS:A.c.example.org", "DNS:localhost", "DNS:*.c.example.org"], "a"),
        (&[own, "DNS:b.d.example.org", "chitchat://c/a", "spiffe://org/web"], "a"),
        (&[own, "DNS:b.c.example.org"], "several_sans"),
        (&[own, "chitchat://c/b"], "bad_san"),
        (&[own, "chitchat://d/a"], "bad_san"),
        (&["DNS:*.c.example.org"], "bad_san"),
        (&["DNS:a*.c.example.org"], "bad_san"),
        (&["DNS:%61.c.example.org"], "bad_san"),
        (&["DNS:x.a.c.example.org"], "bad_san"),
        (&["DNS:a.c.example.org.test"], "bad_san"),
        (&["DNS:a", "DNS:a.d.example.org"], "wrong_cluster"),
        (&["chitchat://c/a"], "no_san"),
    ] {
        assert_eq!(named(DNS, sans), expected, "{sans:?}");
    }
}

#[test]
fn a_template_without_the_cluster_works_with_a_warning() {
    let open = config(&ca(), "DNS:{node_id}.example.org", &["DNS:a.example.org"]);
    open.bind("Any cluster", "a").unwrap();
    assert!(open.warnings()[0].contains("can join"));
    assert!(config(&ca(), DNS, &[]).warnings().is_empty());
}

#[test]
fn templates_and_ids_that_no_dns_name_can_match_are_rejected() {
    for template in ["DNS:", "DNS:example.org", "DNS:{node_id}.*.org", "DNS:n-{node_id}.org"] {
        assert!(template.parse::<SanTemplate>().is_err(), "{template}");
    }
    let config = config(&ca(), DNS, &["DNS:A.c.example.org"]);
    for node_id in ["A", "a.c.example.org"] {
        assert_matches!(config.bind("c", node_id), Err(TlsError::NotALabel { .. }));
    }
}

/// Rule A3: a node passes on what it has admitted, so no other node may call that a forgery.
#[test]
fn nodes_with_different_templates_never_take_each_other_for_liars() {
    let ca = ca();
    let templates = [
        DEFAULT_SAN_TEMPLATE,
        DNS,
        "DNS:{node_id}.d.example.org",
        "spiffe://c/{node_id}",
        "chitchat://d/{node_id}",
    ];
    let notaries = templates.map(|template| node(&ca, template, &[]).notary().unwrap());
    let forms = templates.map(|template| template.parse::<SanTemplate>().unwrap());
    let sans = forms.iter().flat_map(|form| ["a", "b"].map(|id| form.node_san("c", id)));
    let sans: Vec<String> = sans.collect();
    let (mut admitted, mut forged) = (0, 0);
    for (at, one) in sans.iter().enumerate() {
        for other in &sans[..at] {
            let credential = node(&ca, DNS, &[one, other]).notary().unwrap().issue(b"").unwrap();
            let verdicts = notaries
                .each_ref()
                .map(|notary| notary.admit("a", b"", &credential, Duration::ZERO));
            let is_admitted = verdicts.iter().any(Result::is_ok);
            let is_forged = verdicts.contains(&Err(NotaryError::Forged));
            assert!(!(is_admitted && is_forged), "{one}, {other}: {verdicts:?}");
            assert_ne!(verdicts[1], Err(NotaryError::Forged));
            admitted += usize::from(is_admitted);
            forged += usize::from(is_forged);
        }
    }
    assert!(admitted > 0 && forged > 0);
}
