//! CA files that list certificates of nodes.

use chitchat::tls::{CaOptions, ClusterCa};

use crate::process::{chitchat, run};

/// A certificate of node `b` from `openssl req -x509`, which marks it as a CA by default.
pub(crate) const NODE_MARKED_AS_CA: &[u8] = b"\
-----BEGIN CERTIFICATE-----
MIIBjjCCATOgAwIBAgIUDyax93VcXWCfTuSEy9sKUgLuNL0wCgYIKoZIzj0EAwIw
DDEKMAgGA1UEAwwBYjAgFw0yNzAxMTAwODQ1NDNaGA8yMTI2MTIxNzA4NDU0M1ow
DDEKMAgGA1UEAwwBYjBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABLQlt7EGXnwq
dOpmS6XMJCG2qsBYk6kpHItz9qKjBojkIisBZ/5GkxD9w6FEcBv83ehSbXFBWer/
rPiKVVKD4qujcTBvMB0GA1UdDgQWBBS7GsXwZqaWZATHOXqfvd97GuVnNTAfBgNV
HSMEGDAWgBS7GsXwZqaWZATHOXqfvd97GuVnNTAPBgNVHRMBAf8EBTADAQH/MBwG
A1UdEQQVMBOGEWNoaXRjaGF0Oi8vdGVzdC9iMAoGCCqGSM49BAMCA0kAMEYCIQCs
nzK23uRdfBCtj/QPsnsVOta8upn3Jbkax9gbVLKAAgIhAJsvhEN1oMfNIQaYFqYD
MknQZR00vBWPdeLp2AVfSAk+
-----END CERTIFICATE-----
";

#[test]
fn the_check_fails_for_a_certificate_that_a_listed_node_has_issued() {
    let listed = ClusterCa::generate("test").expect("a CA").issue("b").expect("a certificate");
    let (chain, key) = (listed.chain_pem(), listed.key_pem());
    let issuer = ClusterCa::from_pem("test", chain, &key, CaOptions::default()).expect("an issuer");
    let folder = crate::short_folder();
    issuer.issue("a").expect("a certificate").write_pem_files(folder.path()).expect("written");

    let mut check = chitchat(["agent", "--check", "--cluster=test", "--node=a"]);
    check.args(["--tls-ca=ca.pem", "--tls-cert=cert.pem", "--tls-key=key.pem"]);
    let error = run(check.current_dir(&folder)).failure(2);

    assert!(error.contains("is not in the CA file, and its issuer there is no CA"), "{error}");
}
