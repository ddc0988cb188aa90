//! Certificates, keys and lists as tools write them. `tests/data/make.sh` creates the samples.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use base64::Engine as _;
use chitchat_tls::__internal::read_certificates;
use chitchat_tls::{CaOptions, ClusterCa, PeerRole, TlsConfig, TlsConfigBuilder};
use proptest::prelude::*;
use proptest::test_runner::Config;
use rustls::pki_types::pem::{PemObject as _, SectionKind};
use tempfile::TempDir;

use crate::common::{DAY, ring};

const BOM: &str = "\u{feff}";

/// The path of a sample. An absolute path stays as it is.
fn data(name: impl AsRef<Path>) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(name)
}

fn text(name: &str) -> String {
    fs::read_to_string(data(name)).unwrap()
}

fn der(name: &str) -> Vec<u8> {
    <(SectionKind, Vec<u8>)>::from_pem_file(data(name)).unwrap().1
}

fn write(folder: &TempDir, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
    let path = folder.path().join(name);
    fs::write(&path, content).unwrap();
    path
}

/// With ring, which is the stricter provider.
fn files(ca: impl AsRef<Path>, cert: impl AsRef<Path>, key: impl AsRef<Path>) -> TlsConfigBuilder {
    TlsConfig::builder()
        .pem_files(data(ca), data(cert), data(key))
        .crypto_provider(Arc::new(ring()))
}

fn with_ca(ca: impl AsRef<Path>) -> TlsConfigBuilder {
    files(ca, "node.pem", "node.key")
}

/// Whether the files load, and a peer accepts them at a time when all samples are valid.
fn verdict(builder: TlsConfigBuilder) -> Result<(), String> {
    let config = builder.build().map_err(|error| error.to_string())?;
    let node = config.bind_unchecked("c", "n").unwrap().current();
    let checked = node.authorize(node.chain(), PeerRole::Dialler, UNIX_EPOCH + DAY * 40_000, None);
    checked.map(drop).map_err(|error| error.to_string())
}

#[track_caller]
fn assert_rejected(builder: TlsConfigBuilder, cause: &str) {
    let error = verdict(builder).unwrap_err();
    assert!(error.contains(cause) && !error.contains(['{', '[']), "{error}");
}

#[test]
fn the_lists_of_all_scopes_count() {
    let mut lists = [data("older-scope.crl"), data("newer-scope.crl")];
    assert_eq!(verdict(with_ca("ca.pem").crl_files(&lists[1..])), Ok(()));
    for is_required in [false, false, true, true] {
        lists.reverse();
        assert_rejected(with_ca("ca.pem").crl_files(&lists).crl_required(is_required), "revoked");
    }
}

#[test]
fn a_list_counts_in_whichever_file_it_is() {
    let folder = TempDir::new().unwrap();
    let appended = |name| write(&folder, name, text(name) + BOM + &text("older-scope.crl"));
    assert_rejected(with_ca(appended("ca.pem")), "revoked");
    assert_rejected(files("ca.pem", appended("node.pem"), "node.key"), "revoked");
    assert_rejected(files("ca.pem", "node.pem", appended("node.key")), "revoked");
    assert_rejected(with_ca("ca.pem").crl_files([appended("newer-scope.crl")]), "revoked");
    let joined = write(&folder, "der", [der("newer-scope.crl"), der("older-scope.crl")].concat());
    assert_rejected(with_ca("ca.pem").crl_files([joined]), "revoked");
}

#[test]
fn whatever_is_not_used_gives_a_warning() {
    let folder = TempDir::new().unwrap();
    let other_ca = text("p521.pem");
    let commented: String = other_ca.lines().flat_map(|line| ["# ", line, "\n"]).collect();
    for (appended, cause) in [
        (format!("# {:?}", other_ca.repeat(2)).into(), "a comment sign"),
        (format!("old: {other_ca}").into(), "behind other text"),
        (commented.into_bytes(), "a comment sign"),
        (other_ca.replace("CERTIFICATE", "TRUSTED CERTIFICATE").into(), "openssl x509"),
        (other_ca[1..].into(), "without a valid BEGIN line"),
        (text("ca.p7b").into(), "PKCS #7"),
        (text("node.key").into(), "a private key"),
        (text("version-1.crl").into(), "version 1"),
        (text("sha1.crl").into(), "SHA-1"),
        (der("older-scope.crl"), "binary data"),
    ] {
        let file = write(&folder, "bundle", [text("ca.pem").into(), appended].concat());
        let config = with_ca(file).build().unwrap();
        let [warning] = &config.warnings()[..] else { panic!("{cause}: {:?}", config.warnings()) };
        assert!(warning.contains(cause) && warning.contains("bundle"), "{warning}");
        assert_eq!(config.bind_unchecked("c", "n").unwrap().current().trust_anchors().len(), 1);
    }
}

#[test]
fn a_reload_does_not_replace_an_appended_list_by_an_unusable_one() {
    let folder = TempDir::new().unwrap();
    let append = |list| write(&folder, "ca", text("ca.pem") + &text(list));
    let config = with_ca(append("older-scope.crl")).build().unwrap();
    append("version-1.crl");
    assert!(config.reload().unwrap_err().to_string().contains("version 1"));
}

#[test]
fn a_list_that_was_unusable_from_the_start_does_not_block_a_reload() {
    let folder = TempDir::new().unwrap();
    let content = text("ca.pem") + &text("version-1.crl");
    let config = with_ca(write(&folder, "ca", &content)).build().unwrap();

    write(&folder, "ca", content + &text("p521.pem"));
    config.reload().unwrap();
    assert_eq!(config.bind_unchecked("c", "n").unwrap().current().trust_anchors().len(), 2);
}

#[test]
fn the_development_ca_is_read_in_the_same_forms() {
    let (folder, ca) = (TempDir::new().unwrap(), crate::common::ca());
    write(&folder, "ca.pem", [BOM, ca.certificate_pem()].concat());
    write(
        &folder,
        "ca-key.pem",
        ca.key_pem().encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>(),
    );
    let read = ClusterCa::read_pem_files("c", folder.path(), CaOptions::default()).unwrap();
    assert_eq!((read.certificate(), read.key_pem()), (ca.certificate(), ca.key_pem()));
}

#[test]
fn one_file_can_have_both_certificate_and_key() {
    let folder = TempDir::new().unwrap();
    let both = write(&folder, "both", text("node.key") + &text("node.pem"));
    assert_eq!(files("ca.pem", &both, &both).build().unwrap().warnings(), [""; 0]);
}

#[test]
fn der_works_and_containers_are_named_with_their_command() {
    let folder = TempDir::new().unwrap();
    let binary = |name| write(&folder, name, der(name));
    assert_eq!(verdict(files(binary("ca.pem"), binary("node.pem"), binary("node.key"))), Ok(()));
    assert_rejected(with_ca("ca.p7b"), "openssl pkcs7 -print_certs");
    assert_rejected(with_ca("ca.p7c"), "openssl pkcs7 -inform DER");
    assert_rejected(with_ca("ca.jks"), "keytool -importkeystore");
    assert_rejected(files("ca.pem", "node.pem", "keytool.p12"), "openssl pkcs12");
    let encoded = base64::engine::general_purpose::STANDARD.encode(text("ca.pem"));
    assert_rejected(with_ca(write(&folder, "encoded", encoded)), "base64 -d");
}

#[test]
fn keys_from_keytool_and_certtool_work_with_their_own_certificate_only() {
    for (cert, key) in [("keytool.pem", "keytool.key"), ("certtool.pem", "certtool.key")] {
        assert_eq!(verdict(files("ca.pem", cert, key)), Ok(()));
        assert_eq!(
            verdict(TlsConfig::builder().pem_files(data("ca.pem"), data(cert), data(key))),
            Ok(())
        );
        assert_rejected(files("ca.pem", "node.pem", key), "does not belong");
    }
}

#[test]
fn an_unsupported_encoding_of_the_right_key_is_not_called_a_mismatch() {
    // All these files have the same key.
    for (cert, key, cause) in [
        ("explicit.pem", "explicit.key", "a curve with explicit parameters is not supported"),
        ("explicit.pem", "node.key", "a curve with explicit parameters is not supported"),
        ("compressed.pem", "compressed.key", "compressed or hybrid form is not supported"),
        ("compressed.pem", "node.key", "compressed or hybrid form is not supported"),
    ] {
        let default = TlsConfig::builder().pem_files(data("ca.pem"), data(cert), data(key));
        assert_rejected(default, cause);
        assert_rejected(files("ca.pem", cert, key), cause);
    }
}

#[test]
fn unsupported_algorithms_are_named_with_the_provider_that_has_them() {
    for (ca, cert, cause) in [
        ("p521.pem", "under-p521.pem", "P-521 needs the provider aws-lc-rs, and CN=p521"),
        ("ca.pem", "sha512.pem", "SHA-512 needs the provider aws-lc-rs, and CN=ca"),
        ("ca.pem", "sha1.pem", "SHA-1 is not supported"),
        ("rsa1024.pem", "under-rsa1024.pem", "CN=rsa1024 has an RSA key of only 1024 bits"),
    ] {
        assert_rejected(files(ca, cert, "node.key"), cause);
        let default = TlsConfig::builder().pem_files(data(ca), data(cert), data("node.key"));
        assert_eq!(verdict(default).is_ok(), cfg!(feature = "aws-lc-rs") && cause.contains("aws"));
    }
    assert_rejected(files("ca.pem", "p521.pem", "p521.key"), "P-521 needs the provider aws-lc-rs");
    assert_rejected(files("ca.pem", "rsa1024.pem", "rsa1024.key"), "RSA key of 1024 bits");
}

#[test]
fn a_certificate_without_extensions_is_explained() {
    assert_rejected(
        files("ca.pem", "no-extensions.pem", "node.key"),
        "no extensions, and so no name",
    );
}

#[test]
fn an_intermediate_ca_for_servers_only_is_named() {
    assert_rejected(
        files("ca.pem", "under-server-ca.pem", "node.key"),
        "intermediate CA CN=server-ca",
    );
}

#[test]
fn a_huge_or_endless_file_is_rejected_with_the_limit() {
    let folder = TempDir::new().unwrap();
    let huge = folder.path().join("huge");
    fs::File::create(&huge).unwrap().set_len(1 << 30).unwrap();
    assert_rejected(with_ca(&huge), "limit of 16 MiB");
    assert_rejected(with_ca("ca.pem").crl_files([&huge]), "limit of 256 MiB");
    #[cfg(unix)]
    assert_rejected(TlsConfig::builder().secret_file("/dev/zero"), "limit of 16 MiB");
}

/// How an editor, a shell or a template has saved a PEM section.
#[derive(Debug, Clone)]
struct Form {
    start: &'static str,
    indent: &'static str,
    line_end: &'static str,
    has_final_line_end: bool,
    utf16: Option<fn(u16) -> [u8; 2]>,
}

prop_compose! {
    fn form()(
        start in prop::sample::select(&["", BOM, "\n\n", "# Zürich\n", "0 subject=CN = a\n"][..]),
        indent in prop::sample::select(&["", "    ", "\t", "\u{a0}"][..]),
        line_end in prop::sample::select(&["\n", "\r\n", "\r", " \n", "\n\n", " ", "\\n"][..]),
        has_final_line_end: bool,
        encoding in 0..4_usize,
    ) -> Form {
        let utf16 = [u16::to_le_bytes, u16::to_be_bytes].get(encoding).copied();
        Form { start, indent, line_end, has_final_line_end, utf16 }
    }
}

impl Form {
    fn apply(&self, name: &str) -> Vec<u8> {
        let lines: Vec<String> =
            text(name).lines().map(|line| [self.indent, line].concat()).collect();
        let end = if self.has_final_line_end { self.line_end } else { "" };
        let text = [self.start, &lines.join(self.line_end), end].concat();
        match self.utf16 {
            Some(bytes) => text.encode_utf16().flat_map(bytes).collect(),
            None => text.into(),
        }
    }
}

/// Everything that a node loads from files whose sections `save` has written.
fn loaded(mut save: impl FnMut(&str) -> Vec<u8>) -> String {
    let folder = TempDir::new().unwrap();
    let mut cat = |names: &[&str]| {
        write(&folder, names[0], names.iter().flat_map(|name| save(name)).collect::<Vec<u8>>())
    };
    let builder =
        files(cat(&["ca.pem", "p521.pem"]), cat(&["node.pem", "ca.pem"]), cat(&["node.key"]));
    let config = builder.crl_files([cat(&["newer-scope.crl", "older-scope.crl"])]).build().unwrap();
    let node = config.bind_unchecked("c", "n").unwrap().current();
    let lists: Vec<_> = node.revocation_lists().collect();
    assert_eq!((node.trust_anchors().len(), node.chain().len(), lists.len()), (2, 2, 2));
    format!(
        "{:?}",
        (node.trust_anchors(), node.chain(), lists, node.secret(b""), config.warnings())
    )
}

#[test]
fn byte_order_marks_indents_missing_line_ends_and_utf16_work() {
    let clean = loaded(|name| text(name).into());
    assert_eq!(loaded(|name| [BOM, &text(name)].concat().into()), clean);
    assert_eq!(loaded(|name| format!("  {}", text(name).replace('\n', "\n  ")).into()), clean);
    assert_eq!(loaded(|name| text(name).trim_end().into()), clean);
    assert_eq!(
        loaded(|name| text(name).encode_utf16().flat_map(u16::to_le_bytes).collect()),
        clean
    );
}

proptest! {
    #![proptest_config(Config { cases: 96, failure_persistence: None, ..Config::default() })]

    #[test]
    fn harmless_changes_of_form_never_change_what_is_loaded(forms in prop::collection::vec(form(), 7)) {
        let mut forms = forms.iter();
        let changed = loaded(|name| forms.next().unwrap().apply(name));
        prop_assert_eq!(changed, loaded(|name| text(name).into()));
    }

    #[test]
    fn a_damaged_certificate_is_rejected_in_words(at: prop::sample::Index, flipped in 1..=255_u8) {
        let folder = TempDir::new().unwrap();
        let mut certificate = read_certificates(data("node.pem")).unwrap()[0].to_vec();
        *at.get_mut(&mut certificate) ^= flipped;
        let error = verdict(files("ca.pem", write(&folder, "cert", certificate), "node.key"));
        prop_assert!(!error.unwrap_err().contains("Context"));
    }
}
