//! Verifies certificate chains up to a trust anchor: signatures, validity, purpose, revocation.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use webpki::{
    CertRevocationList, EndEntityCert, Error, KeyUsage, RevocationOptions,
    RevocationOptionsBuilder, UnknownStatusPolicy, VerifiedPath,
};

use crate::verify::identity::PeerRole;
use crate::verify::known_signatures::Algorithms;
use crate::verify::revocation::RevocationLists;
use crate::verify::verifier::unix_time;
use crate::verify::x509::Validity;

/// Maximum number of certificates that a peer may send besides its own. webpki tries them in every
/// order to find a trust anchor: with ten of them, that could take a second, and with hundreds it
/// could block a thread for a minute.
const MAX_INTERMEDIATES: usize = 3;

/// Verifies chains in the same way on both sides of a connection.
///
/// It replaces the verifiers of rustls: its server verifier requires a DNS name, which says nothing
/// about a node.
#[derive(Debug)]
pub(crate) struct ChainVerifier {
    pub(crate) provider: Arc<CryptoProvider>,
    pub(crate) algorithms: Algorithms,
    pub(crate) anchors: Vec<TrustAnchor<'static>>,
    pub(crate) lists: RevocationLists,
    /// Whether to reject issuers without a revocation list.
    pub(crate) crl_required: bool,
}

impl ChainVerifier {
    /// Verifies a chain, and returns when the first of its certificates expires.
    pub(crate) fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        role: PeerRole,
        now: UnixTime,
    ) -> Result<SystemTime, Error> {
        let end_entity = EndEntityCert::try_from(end_entity)?;
        let path = |lists: &[&CertRevocationList<'_>]| {
            let options = RevocationOptionsBuilder::new(lists).ok().map(|builder| {
                // Always check the whole chain. Outdated lists stay in use, because they are better
                // than none, and there is a warning.
                let policy = if self.crl_required {
                    UnknownStatusPolicy::Deny
                } else {
                    UnknownStatusPolicy::Allow
                };
                builder.with_status_policy(policy).build()
            });
            self.path(&end_entity, intermediates, role, now, options)
        };
        let lists = if self.lists.need_path() {
            self.lists.for_path(&path(&[])?, &self.provider)
        } else {
            self.lists.all()
        };
        if lists.is_empty() && self.crl_required {
            // Without any list, webpki would not check revocation at all. If the chain has another
            // fault, report that one.
            path(&[])?;
            return Err(Error::UnknownRevocationStatus);
        }
        first_expiry(&path(&lists)?)
    }

    /// Index of the anchor that issued a chain, and the validity of the certificate that expires
    /// first on the way to it. The chain may have expired, or be revoked.
    pub(crate) fn origin(&self, chain: &[CertificateDer<'_>]) -> Option<(usize, Validity)> {
        let (end_entity, intermediates) = chain.split_first()?;
        let end_entity = EndEntityCert::try_from(end_entity).ok()?;
        // The last moment at which there is a way is the end of one of these certificates. The
        // others may end earlier without an effect.
        let mut ends: Vec<Validity> = chain.iter().filter_map(|it| Validity::of(it)).collect();
        ends.sort_by_key(|validity| Reverse(validity.not_after));
        ends.into_iter().find_map(|validity| {
            let end = unix_time(validity.not_after);
            let path = self.path(&end_entity, intermediates, PeerRole::Dialler, end, None).ok()?;
            let anchor = path.anchor();
            Some((self.anchors.iter().position(|it| it == anchor)?, validity))
        })
    }

    /// The way from a certificate to a trust anchor. `revocation`: the lists to check, if any.
    fn path<'a>(
        &'a self,
        end_entity: &'a EndEntityCert<'a>,
        intermediates: &'a [CertificateDer<'a>],
        role: PeerRole,
        now: UnixTime,
        revocation: Option<RevocationOptions<'_>>,
    ) -> Result<VerifiedPath<'a>, Error> {
        if intermediates.len() > MAX_INTERMEDIATES {
            return Err(Error::MaximumPathDepthExceeded);
        }
        end_entity.verify_for_usage(
            &self.algorithms.all(),
            &self.anchors,
            intermediates,
            now,
            usage(role),
            revocation,
            None,
        )
    }
}

fn usage(role: PeerRole) -> KeyUsage {
    match role {
        PeerRole::Dialler => KeyUsage::client_auth(),
        PeerRole::Listener => KeyUsage::server_auth(),
    }
}

fn first_expiry(path: &VerifiedPath<'_>) -> Result<SystemTime, Error> {
    let mut first = validity_end(&path.end_entity().der())?;
    for intermediate in path.intermediate_certificates() {
        first = first.min(validity_end(&intermediate.der())?);
    }
    Ok(first)
}

fn validity_end(certificate: &CertificateDer<'_>) -> Result<SystemTime, Error> {
    Validity::of(certificate).map(|validity| validity.not_after).ok_or(Error::BadDerTime)
}
