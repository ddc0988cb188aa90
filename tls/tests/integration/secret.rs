//! Certificates from a shared secret.

use std::assert_matches;
use std::fs;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use chitchat_tls::{
    CaOptions, ClusterCa, CredentialsEvent, NodeTls, PeerRole, TlsConfig, TlsError, generate_secret,
};
use tempfile::TempDir;

use crate::common::{DAY, Handshake, next_event, now, ring};

/// The bytes 128 to 159.
const HEX: &str = "808182838485868788898a8b8c8d8e8f909192939495969798999a9b9c9d9e9f";
const BASE64: &str = "gIGCg4SFhoeIiYqLjI2Oj5CRkpOUlZaXmJmam5ydnp8=";

fn node(secret: &str, cluster_id: &str, node_id: &str) -> NodeTls {
    TlsConfig::from_secret(secret).unwrap().bind(cluster_id, node_id).unwrap()
}

fn verdict(node: &NodeTls, peer: &NodeTls) -> Result<(), &'static str> {
    let expected = Some(peer.node_id());
    let checked =
        node.current().authorize(peer.current().chain(), PeerRole::Dialler, now(), expected);
    checked.map(drop).map_err(|error| error.kind())
}

/// These values are a format. If they change, nodes of different releases reject each other.
#[test]
fn the_derivation_never_changes() {
    let certificate = chitchat_tls::__internal::read_certificates(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/golden/secret-node.pem"
    ));
    let certificate = certificate.unwrap();
    for builder in [TlsConfig::builder(), TlsConfig::builder().crypto_provider(Arc::new(ring()))] {
        let node = builder.secret(HEX).build().unwrap().bind("c", "n").unwrap().current();
        assert_eq!(node.chain(), certificate);
        assert_eq!(node.issuer(), Some("CB:E0:B6:EE:A1:FE:89:AC"));
        assert_eq!(
            node.trust_anchors()[node.issuer().unwrap()],
            "CN=chitchat secret d9470f95766d7b87"
        );
    }
}

#[test]
fn a_nodes_key_depends_on_its_ids_and_not_on_the_spelling_of_the_secret() {
    let key =
        |secret: &str, cluster_id, node_id| node(secret, cluster_id, node_id).secret(b"reset");
    for spelling in [
        BASE64,
        BASE64.trim_end_matches('='),
        &format!("0x{}", HEX.to_uppercase()),
        &format!("\u{feff}# prod\r\n\r\n  \"{BASE64}\" # May\r\n"),
        &format!("{BASE64}, {}", generate_secret().unwrap()),
    ] {
        assert_eq!(key(spelling, "c", "n"), key(HEX, "c", "n"));
    }
    assert_ne!(key(HEX, "c", "n"), key(HEX, "c", "m"));
    assert_ne!(key(HEX, "ab", "c"), key(HEX, "a", "bc"));
}

#[test]
fn only_the_same_secret_and_cluster_connect() {
    let us = node(HEX, "c", "us");
    let peer = node(HEX, "c", &"ü/".repeat(85));
    assert!(Handshake::between(&us, &peer).succeeded());
    assert_eq!(verdict(&us, &peer), Ok(()));
    for stranger in [node(&generate_secret().unwrap(), "c", "n"), node(HEX, "d", "n")] {
        assert!(!Handshake::between(&stranger, &us).succeeded());
        assert_eq!(verdict(&us, &stranger), Err("wrong_secret"));
    }
}

#[test]
fn the_name_of_the_secrets_ca_is_not_enough() {
    let options = CaOptions::default().common_name("chitchat secret d9470f95766d7b87");
    let stranger = crate::common::node(&ClusterCa::generate_with("c", options).unwrap(), "n");
    assert_eq!(verdict(&node(HEX, "c", "us"), &stranger), Err("bad_signature"));
}

#[test]
fn the_clock_does_not_matter() {
    let node = node(HEX, "c", "n").current();
    for time in [UNIX_EPOCH - DAY, UNIX_EPOCH, UNIX_EPOCH + DAY * 365 * 5_000] {
        node.authorize(node.chain(), PeerRole::Listener, time, None).unwrap();
    }
}

#[test]
fn passwords_are_rejected_with_the_reason_and_are_not_repeated() {
    for password in [
        "hunter2",
        "correct horse battery staple correct horse battery",
        "correcthorsebatterystaplethequickbrownfoxjumpsup",
        "dGhlIHF1aWNrIGJyb3duIGZveCBqdW1wcyBvdmVyIHRoZSBsYXp5IGRvZwo=",
        &"deadbeef".repeat(8),
        &HEX[2..],
    ] {
        let error =
            TlsConfig::from_secret(format!("{BASE64}\n{password}")).unwrap_err().to_string();
        assert!(error.starts_with("secret 2 ") && error.contains("offline"), "{error}");
        assert!(!error.contains(password));
    }
    assert_matches!(TlsConfig::from_secret(" \n"), Err(TlsError::Missing { .. }));
    assert_matches!(
        TlsConfig::from_secret([HEX; 9].join("\n")),
        Err(TlsError::TooManySecrets { .. })
    );
}

#[test]
fn a_secret_is_never_printed() {
    let builder = TlsConfig::builder().secret(HEX);
    let as_path = TlsConfig::builder().secret_file(HEX).build();
    let printed = format!("{:?}", (builder.clone().build(), builder, as_path, node(HEX, "c", "n")));
    assert!(!printed.contains("808182") && !printed.contains("128, 129"), "{printed}");
}

#[tokio::test(start_paused = true)]
async fn a_secret_file_is_reloaded_and_its_first_line_issues() {
    let folder = TempDir::new().unwrap();
    let (file, new) = (folder.path().join("secret"), generate_secret().unwrap());
    fs::write(&file, HEX).unwrap();
    let us = TlsConfig::builder().secret_file(&file).build().unwrap().bind("c", "us").unwrap();
    let (old_peer, new_peer) = (node(HEX, "c", "old"), node(&new, "c", "new"));
    let (sender, mut events) = tokio::sync::mpsc::unbounded_channel();
    let watched = us.clone();
    tokio::spawn(async move { watched.run(|event| sender.send(event).unwrap()).await });
    for (lines, leaf_epoch) in [(vec![HEX, &new], 0), (vec![&new, HEX], 1), (vec![&new], 1)] {
        fs::write(&file, lines.join("\n")).unwrap();
        assert_matches!(next_event(&mut events).await, CredentialsEvent::Reloaded { .. });
        assert_eq!(us.current().leaf_epoch(), leaf_epoch);
        assert_eq!(verdict(&us, &old_peer).is_ok(), lines.contains(&HEX));
        assert_eq!(verdict(&new_peer, &us).is_ok(), lines[0] == new);
    }
    fs::write(&file, "").unwrap();
    assert_matches!(next_event(&mut events).await, CredentialsEvent::ReloadFailed { .. });
    assert_eq!(verdict(&us, &new_peer), Ok(()));
}

#[test]
fn beside_a_ca_a_secret_keeps_its_template_and_needs_no_list() {
    let options = CaOptions::default().san_template("DNS:{node_id}.{cluster_id}.example.org");
    let ca = ClusterCa::generate_with("c", options).unwrap();
    let builder = ca.issue("us").unwrap().tls_config_builder().crl_required(true);
    let builder = builder.crls([ca.revoke(&[]).unwrap().der().clone()]);
    let config = builder.clone().secret(HEX).build().unwrap();
    let (us, holder) = (config.bind("c", "us").unwrap(), node(HEX, "c", "n"));
    let credential = holder.notary().unwrap().issue(b"claim").unwrap();
    us.notary().unwrap().admit("n", b"claim", &credential, Duration::ZERO).unwrap();
    assert!(config.warnings()[0].contains("even a revoked one"));

    let laxer = config.reconfigure(builder.clone().crl_required(false));
    assert_matches!(laxer, Err(TlsError::FixedSetting { .. }));
    assert_eq!(verdict(&us, &holder), Ok(()));
    config.reconfigure(builder).unwrap();
    assert_eq!(verdict(&us, &holder), Err("wrong_secret"));
    assert!(config.warnings().is_empty());
}

/// 96 random bytes, in the lines of `openssl rand -base64 96`.
const WRAPPED: [&str; 2] = [
    "4Jc5rkHG7XZospoG1vLFJNGETb7vn5ZlZhMZAoiS2tRf20NtjRu2nyZPa4zWEOQU",
    "SF0yHS/PZVA7ziGH1i78VvVYOLtqdXJ6fx+dLRkxToomtoAYA8vipKjZueswGAbQ",
];

#[test]
fn the_error_names_what_an_encoder_has_done_to_a_good_secret() {
    let error = |text: &[u8]| {
        let folder = TempDir::new().unwrap();
        fs::write(folder.path().join("secret"), text).unwrap();
        let built = TlsConfig::builder().secret_file(folder.path().join("secret")).build();
        let error = built.unwrap_err().to_string();
        assert!(error.starts_with("secret 1 ") && !error.contains("password"), "{error}");
        error
    };
    let [first, second] = WRAPPED;
    for wrapped in [
        format!("{first}\n{}A==\n", &second[..21]),
        format!("{first} {}A==", &second[..21]),
        format!("{first}{}\r\n{}A==\r\n", &second[..12], &second[12..21]),
        format!("{}\n{}\n", &HEX[..60], &HEX[60..]),
    ] {
        let error = error(wrapped.as_bytes());
        assert!(error.contains("wrapped") && error.contains("tr -d"), "{error}");
    }
    for start in [b'#', b'A', 0xff] {
        let raw: Vec<u8> = (0..32).map(|at: u8| start.wrapping_add(at.wrapping_mul(37))).collect();
        assert!(error(&raw).contains("stringData"));
    }
    let twice = "Z0lHQ2c0U0Zob2VJaVlxTGpJMk9qNUNSa3BPVWxaYVhtSm1hbTV5ZG5wOD0K";
    assert!(error(twice.as_bytes()).contains("encoded twice"));
}

#[test]
fn two_full_lines_stay_two_secrets_with_a_warning() {
    let config = TlsConfig::from_secret(WRAPPED.join("\n")).unwrap();
    assert!(config.warnings()[0].contains("wrapped"));
    let us = config.bind("c", "us").unwrap();
    for line in WRAPPED {
        assert_eq!(verdict(&us, &node(line, "c", "peer")), Ok(()));
    }
    for rotation in [[HEX, HEX], [BASE64, BASE64], [HEX, BASE64]] {
        assert!(TlsConfig::from_secret(rotation.join("\n")).unwrap().warnings().is_empty());
    }
}

#[test]
fn words_that_are_valid_base64_get_a_warning_and_random_bytes_do_not() {
    for words in [
        "CHANGE_ME_to_a_real_secret_before_production",
        "CorrectHorseBatteryStapleAndSomeMoreWords123",
        "My-Super-Secret-Cluster-Password-For-2026-Prod-A",
    ] {
        let warnings = TlsConfig::from_secret(words).unwrap().warnings();
        assert!(warnings[0].contains("looks like words") && !warnings[0].contains(words));
    }
    for _ in 0..200 {
        assert!(TlsConfig::from_secret(generate_secret().unwrap()).unwrap().warnings().is_empty());
    }
}

#[test]
fn a_secret_behind_a_folder_is_not_printed_as_a_path() {
    for secret in [HEX, &BASE64.replace('4', "/")] {
        let built = TlsConfig::builder().secret_file(format!("/no.such/folder/{secret}")).build();
        assert!(!built.unwrap_err().to_string().contains(&secret[20..]));
    }
}
