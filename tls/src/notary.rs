//! Implements [`Notary`] with certificates, so that a node's state can be verified whoever relays
//! it.
//!
//! A node signs its state with an Ed25519 key that it generates at startup. Its *credential* ties
//! that key to a *claim*, which names the cluster, the node and its incarnation. The credential
//! holds the key, the node's certificate chain, and a signature by the certificate's key over the
//! claim and the Ed25519 key.
//!
//! A peer that relays a `Forged` credential is treated as malicious. So any credential that a node
//! with other CAs, settings or cryptography could have accepted is only `Untrusted`.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use chitchat_notary::{Notary, NotaryError, PublicKey, Signature};
use rustls::SignatureScheme;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::Signer;
use webpki::EndEntityCert;

use crate::credentials::Credentials;
use crate::der::ED25519_PKCS8_PREFIX;
use crate::error::TlsError;
use crate::name::check::{could_name, is_foreign};
use crate::node::NodeTls;
use crate::verify::common_keys::{has_common_key, is_common_ed25519};
use crate::verify::identity::{IdentityError, PeerRole};

/// Prefix of the signed bytes. TLS signs the same 64 spaces followed by a different context string
/// (RFC 8446, 4.4.3), so neither signature can pass for the other.
const CONTEXT: &[u8] =
    b"                                                                chitchat credential v1\0";

/// The maximum number of certificates that are decoded from an unverified credential.
///
/// It exceeds the four that verification accepts, so that a chain that is merely too long counts as
/// untrusted, not as forged.
const MAX_CHAIN_LEN: usize = 10;

/// Signs for one node with its own key, and verifies others with the current trust anchors and
/// revocation lists.
pub(crate) struct TlsNotary {
    tls: NodeTls,
    provider: Arc<CryptoProvider>,
    signer: Box<dyn Signer>,
    key: PublicKey,
}

impl TlsNotary {
    pub(crate) fn new(tls: NodeTls) -> Result<TlsNotary, TlsError> {
        let provider = Arc::clone(&tls.config.settings.provider);
        let (signer, key) = new_key(&provider).ok_or_else(|| TlsError::Provider {
            reason: "the provider does not support Ed25519; use another one".into(),
        })?;
        Ok(TlsNotary { tls, provider, signer, key })
    }
}

/// Generates an Ed25519 key pair. Returns `None` if the provider cannot.
fn new_key(provider: &CryptoProvider) -> Option<(Box<dyn Signer>, PublicKey)> {
    let mut secret = ED25519_PKCS8_PREFIX.to_vec();
    secret.resize(ED25519_PKCS8_PREFIX.len() + 32, 0);
    provider.secure_random.fill(secret.get_mut(ED25519_PKCS8_PREFIX.len()..)?).ok()?;
    let secret = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(secret));

    let pair = provider.key_provider.load_private_key(secret).ok()?;
    let key = *pair.public_key()?.as_ref().last_chunk::<32>()?;
    Some((pair.choose_scheme(&[SignatureScheme::ED25519])?, key))
}

impl Notary for TlsNotary {
    fn issue(&self, claim: &[u8]) -> Result<Vec<u8>, NotaryError> {
        let unavailable = |reason: String| NotaryError::Unavailable { reason };
        let credentials = self.tls.current();

        let schemes = self.provider.signature_verification_algorithms.supported_schemes();
        let signer =
            credentials.generation.own.certified.key.choose_scheme(&schemes).ok_or_else(|| {
                unavailable("the node's private key has no supported signature scheme".into())
            })?;
        let signature = signer
            .sign(&to_sign(claim, &self.key))
            .map_err(|error| unavailable(format!("the node's private key cannot sign: {error}")))?;

        let mut credential = Vec::new();
        put(&mut credential, &self.key);
        put(&mut credential, &u16::from(signer.scheme()).to_le_bytes());
        put(&mut credential, &signature);
        for certificate in credentials.chain() {
            put(&mut credential, certificate);
        }
        Ok(credential)
    }

    fn sign(&self, head: &[u8]) -> Option<Signature> {
        self.signer.sign(head).ok()?.try_into().ok()
    }

    fn admit(
        &self,
        node_id: &str,
        claim: &[u8],
        credential: &[u8],
        tolerated_expiry: Duration,
    ) -> Result<PublicKey, NotaryError> {
        let credential = Credential::read(credential).ok_or(NotaryError::Forged)?;
        authorize(&self.tls.current(), &credential.chain, node_id, tolerated_expiry)?;
        credential.verify_signature(claim, &self.provider)?;
        Ok(credential.key)
    }

    fn verify(&self, key: &PublicKey, head: &[u8], signature: &Signature) -> bool {
        let algorithms = self.provider.signature_verification_algorithms.mapping.iter();
        algorithms
            .filter(|(scheme, _)| *scheme == SignatureScheme::ED25519)
            .flat_map(|(_, algorithms)| *algorithms)
            .any(|algorithm| algorithm.verify_signature(key, head, signature).is_ok())
    }

    fn is_foreign(&self, presented: &str) -> bool {
        let names = &self.tls.binding.names;
        is_foreign(presented, &names.template, &names.cluster_id)
    }
}

/// Checks a chain for `node_id` as a connection would, except that it may have expired recently.
fn authorize(
    credentials: &Credentials,
    chain: &[CertificateDer<'_>],
    node_id: &str,
    tolerated_expiry: Duration,
) -> Result<(), NotaryError> {
    let check = |at| credentials.authorize(chain, PeerRole::Listener, at, Some(node_id));
    let now = SystemTime::now();
    let checked = match check(now) {
        Err(IdentityError::Expired { not_after, .. }) if now <= not_after + tolerated_expiry => {
            check(not_after)
        }
        checked => checked,
    };

    match checked {
        Ok(_) => Ok(()),
        // The sender may use another template. The credential is forged only if no template could
        // read this node id from it (rule A3).
        Err(IdentityError::WrongNode { .. } | IdentityError::WrongCluster { .. })
            if !credentials.template_for(chain).is_dns()
                && !chain.first().is_some_and(|leaf| could_name(leaf, node_id)) =>
        {
            Err(NotaryError::Forged)
        }
        Err(error) => Err(NotaryError::Untrusted { reason: error.to_string() }),
    }
}

/// Returns the bytes that the certificate's key signs.
fn to_sign(claim: &[u8], key: &PublicKey) -> Vec<u8> {
    [CONTEXT, claim, key].concat()
}

/// A decoded credential.
struct Credential<'a> {
    key: PublicKey,
    scheme: SignatureScheme,
    signature: &'a [u8],
    chain: Vec<CertificateDer<'a>>,
}

impl<'a> Credential<'a> {
    /// Decodes a credential. Returns `None` if it is malformed or has trailing bytes.
    fn read(mut bytes: &'a [u8]) -> Option<Credential<'a>> {
        let key = take(&mut bytes)?.try_into().ok().filter(is_common_ed25519)?;
        let scheme = u16::from_le_bytes(take(&mut bytes)?.try_into().ok()?).into();
        let signature = take(&mut bytes)?;

        let mut chain = Vec::new();
        while !bytes.is_empty() && chain.len() < MAX_CHAIN_LEN {
            chain.push(CertificateDer::from(take(&mut bytes)?));
        }
        bytes.is_empty().then_some(Credential { key, scheme, signature, chain })
    }

    /// Checks that the certificate's key has signed the claim and the Ed25519 key.
    fn verify_signature(&self, claim: &[u8], provider: &CryptoProvider) -> Result<(), NotaryError> {
        let certificate = self.chain.first().ok_or(NotaryError::Forged)?;
        let end_entity = EndEntityCert::try_from(certificate).map_err(|_| NotaryError::Forged)?;
        let signed = to_sign(claim, &self.key);

        let mapping = provider.signature_verification_algorithms.mapping;
        if mapping.iter().all(|(scheme, _)| *scheme != self.scheme) {
            // The sender may have another provider.
            let reason = format!("the signature scheme is not supported here: {:?}", self.scheme);
            return Err(NotaryError::Untrusted { reason });
        }

        let mut is_invalid = false;
        for (_, algorithms) in mapping.iter().filter(|(scheme, _)| *scheme == self.scheme) {
            for algorithm in *algorithms {
                match end_entity.verify_signature(*algorithm, &signed, self.signature) {
                    Ok(()) => return Ok(()),
                    Err(webpki::Error::InvalidSignatureForPublicKey) => is_invalid = true,
                    Err(_) => {}
                }
            }
        }
        if is_invalid && has_common_key(certificate) {
            return Err(NotaryError::Forged);
        }

        // A sender with another provider may have accepted it, so this proves no forgery.
        let reason = "the certificate's kind of key is not supported everywhere".to_owned();
        Err(NotaryError::Untrusted { reason })
    }
}

/// Appends a field, prefixed with its length.
fn put(bytes: &mut Vec<u8>, part: &[u8]) {
    bytes.extend(u32::try_from(part.len()).unwrap_or(u32::MAX).to_le_bytes());
    bytes.extend(part);
}

/// Removes a length-prefixed field from the start of `bytes`.
fn take<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, rest) = bytes.split_first_chunk::<4>()?;
    let (part, rest) = rest.split_at_checked(usize::try_from(u32::from_le_bytes(*len)).ok()?)?;
    *bytes = rest;
    Some(part)
}

impl fmt::Debug for TlsNotary {
    /// Omits the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsNotary").field("node_id", &self.tls.node_id()).finish_non_exhaustive()
    }
}
