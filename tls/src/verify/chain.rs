//! Verifies certificate chains: signatures, validity, purpose and revocation.
//!
//! A *chain* is what a peer sends: its own certificate (the *end entity*), and any intermediate
//! CAs. An *anchor* is a CA that this node trusts. webpki searches the chain for a *path* from the
//! end entity to an anchor, which need not use every certificate. Node names are checked elsewhere.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::crypto::CryptoProvider;
use rustls::crypto::hash::Hash;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use webpki::{
    CertRevocationList, EndEntityCert, Error, KeyUsage, RevocationOptions,
    RevocationOptionsBuilder, UnknownStatusPolicy, VerifiedPath,
};

use crate::error::TlsError;
use crate::secret;
use crate::settings::Settings;
use crate::verify::anchors::{self, AnchorInfo, AnchorStatus, Role};
use crate::verify::identity::PeerRole;
use crate::verify::ignored_revocations::IgnoredRevocations;
use crate::verify::known_chains::KnownChains;
use crate::verify::known_signatures::Algorithms;
use crate::verify::reason::reason;
use crate::verify::revocation::{RevocationListError, RevocationLists};
use crate::verify::x509::{Validity, subject, unix_time};

/// Maximum number of certificates that a peer may send besides its own. webpki tries them in every
/// order to find a trust anchor: with ten of them, that could take a second, and with hundreds it
/// could block a thread for a minute.
pub(crate) const MAX_INTERMEDIATES: usize = 3;

/// How long before the start of its validity a certificate is accepted.
///
/// Many issuers do not backdate, and their clock may be ahead of this host's. There is no such
/// allowance at expiry, because expiry withdraws trust.
const CLOCK_ALLOWANCE: Duration = Duration::from_mins(5);

/// Verifies chains in the same way on both sides of a connection.
///
/// It replaces the verifiers of rustls: its server verifier requires a DNS name, which says nothing
/// about a node.
#[derive(Debug)]
pub(crate) struct ChainVerifier {
    pub(crate) provider: Arc<CryptoProvider>,
    pub(crate) algorithms: Algorithms,
    /// Includes revoked anchors, so that their nodes are reported as revoked rather than unknown.
    pub(crate) anchors: Vec<TrustAnchor<'static>>,
    /// The name and status of each anchor, in the same order.
    pub(crate) anchor_infos: Vec<AnchorInfo>,
    /// The fingerprint of the anchor of this node's own chain. It stays trusted after its expiry, or
    /// the whole cluster would fail in the same second.
    pub(crate) own_anchor: Option<String>,
    pub(crate) lists: RevocationLists,
    /// Whether to reject issuers without a revocation list.
    pub(crate) crl_required: bool,
    pub(crate) ignored_revocations: IgnoredRevocations,
    /// Cached results. They depend on the other fields, which must therefore not change after the
    /// first verification.
    known: KnownChains,
}

/// The anchor to which a chain leads.
pub(crate) struct Origin<'a> {
    pub(crate) anchor: &'a AnchorInfo,
    /// The validity that ends first on the way there.
    pub(crate) validity: Validity,
}

impl Origin<'_> {
    fn not_after(&self) -> SystemTime {
        self.validity.not_after.min(self.anchor.validity.not_after)
    }
}

/// The times at which the parts of a path must be valid.
#[derive(Clone, Copy)]
struct Times {
    chain: UnixTime,
    anchor: UnixTime,
}

impl ChainVerifier {
    /// Creates a verifier that trusts these CAs, and neither has nor requires revocation lists.
    pub(crate) fn new(cas: &[CertificateDer<'_>], settings: &Settings) -> Result<Self, TlsError> {
        let mut anchors = Vec::new();
        let mut anchor_infos = Vec::new();
        for ca in cas {
            let anchor = webpki::anchor_from_trusted_cert(ca)
                .map_err(|error| TlsError::bad_certificate("a trusted CA", reason(&error)))?;
            let unlimited = Validity { not_before: UNIX_EPOCH, not_after: secret::never() };
            let is_pinned = Role::of(ca, &settings.template) == Role::Pinned;
            anchors.push(anchor.to_owned());
            anchor_infos.push(AnchorInfo {
                fingerprint: fingerprint(settings.suite.common.hash_provider, ca),
                subject: subject(ca).unwrap_or_default(),
                validity: Validity::of(ca).unwrap_or(unlimited),
                status: AnchorStatus::Trusted,
                pinned: is_pinned.then(|| ca.clone().into_owned()),
            });
        }

        Ok(ChainVerifier {
            provider: settings.provider.clone(),
            algorithms: Algorithms::new(&settings.provider),
            anchors,
            anchor_infos,
            own_anchor: None,
            lists: RevocationLists::default(),
            crl_required: false,
            ignored_revocations: IgnoredRevocations::default(),
            known: KnownChains::new(settings.suite.common.hash_provider),
        })
    }

    /// Adds a DER-encoded revocation list.
    pub(crate) fn add_list(&mut self, der: &[u8]) -> Result<(), RevocationListError> {
        self.lists.add(der, &self.anchors, &self.provider)
    }

    /// Adds a list that no anchor of its name has signed, if that CA may have another key.
    ///
    /// Call it after adding the other lists, with the same `cas` as for [`new`](Self::new).
    pub(crate) fn add_list_of_other_key(
        &mut self,
        der: &[u8],
        cas: &[CertificateDer<'_>],
    ) -> Result<(), RevocationListError> {
        self.lists.add_for_other_key(der, &self.anchors, |index| {
            anchors::has_issuer(&cas[index], &self.anchors[index], &self.anchors, &self.provider)
        })
    }

    /// Applies the revocation lists to the anchors themselves.
    ///
    /// Call it after adding the last list, with the same `cas` as for [`new`](Self::new).
    pub(crate) fn revoke_anchors(&mut self, cas: &[CertificateDer<'_>]) {
        if self.lists.is_empty() {
            return;
        }

        let statuses = anchors::statuses(cas, &self.anchors, &self.lists, &self.provider);
        for (info, status) in self.anchor_infos.iter_mut().zip(statuses) {
            info.status = status;
        }
    }

    /// Returns the trusted anchors that have not signed any of the revocation lists.
    pub(crate) fn anchors_without_list(&self) -> impl Iterator<Item = &AnchorInfo> {
        let all = self.anchors.iter().zip(&self.anchor_infos);
        all.filter(|(anchor, info)| info.is_trusted() && !self.lists.has_list_of(anchor))
            .map(|(_, info)| info)
    }

    /// Returns the certificates of an anchor that are not revoked, from the last to expire on.
    ///
    /// A renewed or cross-signed CA has several equal anchors.
    fn trusted_infos(&self, anchor: &TrustAnchor<'_>) -> Vec<&AnchorInfo> {
        let all = self.anchors.iter().zip(&self.anchor_infos);
        let equal = all.filter(|(other, _)| *other == anchor).map(|(_, info)| info);
        let mut trusted: Vec<_> = equal.filter(|info| info.is_trusted()).collect();
        trusted.sort_by_key(|info| Reverse(info.validity.not_after));
        trusted
    }

    /// Looks up a path's anchor. Fails if that is revoked, or may not issue the certificate.
    fn trusted_anchor(&self, path: &VerifiedPath<'_>) -> Result<&AnchorInfo, Error> {
        let trusted = self.trusted_infos(path.anchor());
        if trusted.is_empty() {
            return Err(Error::CertRevoked);
        }

        let end_entity = path.end_entity().der();
        let vouching = trusted.into_iter().find(|info| info.vouches_for(&end_entity));
        vouching.ok_or(Error::EndEntityUsedAsCa)
    }

    /// Returns until when a path's anchor is trusted, or an error if it is not.
    fn trusted_until(&self, path: &VerifiedPath<'_>) -> Result<SystemTime, Error> {
        let info = self.trusted_anchor(path)?;
        Ok(if self.is_own(info) { secret::never() } else { info.validity.not_after })
    }

    fn is_own(&self, anchor: &AnchorInfo) -> bool {
        self.own_anchor.as_ref() == Some(&anchor.fingerprint)
    }

    /// Returns the anchors whose certificates are accepted at this time.
    pub(crate) fn accepted_anchors(&self, now: SystemTime) -> impl Iterator<Item = &AnchorInfo> {
        let has_expired = move |anchor: &AnchorInfo| anchor.validity.not_after < now;
        (self.anchor_infos.iter()).filter(move |anchor| {
            anchor.is_trusted() && (self.is_own(anchor) || !has_expired(anchor))
        })
    }

    /// Returns the anchors above each intermediate CA, by fingerprint.
    ///
    /// Call it with the same `cas` as for [`new`](Self::new), after applying the revocation lists.
    pub(crate) fn ancestors(
        &self,
        cas: &[CertificateDer<'_>],
    ) -> BTreeMap<String, BTreeSet<String>> {
        let fingerprint = |index: &usize| {
            Some(self.trusted_infos(&self.anchors[*index]).first()?.fingerprint.clone())
        };

        let all = anchors::ancestors(cas, &self.anchors, &self.provider);
        let intermediates =
            self.anchor_infos.iter().zip(all).filter(|(_, above)| !above.is_empty());
        intermediates
            .map(|(info, above)| {
                (info.fingerprint.clone(), above.iter().filter_map(fingerprint).collect())
            })
            .collect()
    }

    /// Returns a warning for each anchor that is ignored because it has expired.
    pub(crate) fn expiry_warnings(&self, now: SystemTime) -> impl Iterator<Item = String> {
        (self.anchor_infos.iter())
            .filter(|anchor| anchor.is_trusted() && !self.is_own(anchor))
            .filter_map(move |anchor| anchor.expiry_warning(now))
    }

    /// Verifies a chain, and returns when the first of its certificates, or its anchor, expires.
    pub(crate) fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        role: PeerRole,
        now: UnixTime,
    ) -> Result<SystemTime, Error> {
        let chain = std::iter::once(end_entity).chain(intermediates);
        let verify_at = |time| self.verify_in_full(end_entity, intermediates, role, time);
        let verify = || match verify_at(now) {
            // An expired intermediate is retried too: its successor may be about to become valid.
            Err(error @ (Error::CertNotValidYet { .. } | Error::CertExpired { .. })) => {
                // webpki compares both ends of the validity with one time. Using a later one is
                // safe, because a chain that is valid then has not expired now.
                match imminent_start(chain.clone(), now) {
                    Some(start) => verify_at(unix_time(start)),
                    None => Err(error),
                }
            }
            result => result,
        };

        self.known.get_or_verify(chain.clone(), role, now, verify)
    }

    /// Verifies a chain at exactly this time, without the cache or the allowance for clock skew.
    fn verify_in_full(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        role: PeerRole,
        now: UnixTime,
    ) -> Result<SystemTime, Error> {
        let end_entity = EndEntityCert::try_from(end_entity)?;
        let times = Times { chain: now, anchor: now };
        let find_path = |lists: &[&CertRevocationList<'_>]| {
            self.path(&end_entity, intermediates, role, times, self.revocation_options(lists))
        };

        let lists = if self.lists.depend_on_path() {
            // Only the keys on the path can tell which lists apply.
            self.lists.for_path(&find_path(&[])?, &self.provider)
        } else {
            self.lists.all()
        };

        if lists.is_empty() && self.crl_required {
            // Without any list, webpki would not check revocation at all. If the chain has another
            // problem, report that one.
            find_path(&[])?;
            return Err(Error::UnknownRevocationStatus);
        }

        let path = find_path(&lists)?;
        self.ignored_revocations.check(&path, &self.lists, &self.provider);
        Ok(first_expiry(&path)?.min(self.trusted_until(&path)?))
    }

    /// Returns the options with which webpki checks these lists, or `None` if there are no lists.
    ///
    /// The whole path is checked. Outdated lists stay in use, because they are better than none,
    /// and the node warns about them.
    fn revocation_options<'a>(
        &self,
        lists: &'a [&'a CertRevocationList<'a>],
    ) -> Option<RevocationOptions<'a>> {
        let builder = RevocationOptionsBuilder::new(lists).ok()?;
        let policy =
            if self.crl_required { UnknownStatusPolicy::Deny } else { UnknownStatusPolicy::Allow };
        Some(builder.with_status_policy(policy).build())
    }

    /// Returns the origin of this node's chain. Of several, it prefers the one that lasts longer.
    ///
    /// The chain's certificates may have expired or be revoked, and the anchor may have expired.
    /// Call this before setting `own_anchor`.
    pub(crate) fn origin(&self, chain: &[CertificateDer<'_>]) -> Option<Origin<'_>> {
        let longer_lasting = |origin: &Origin<'_>| {
            let after_expiry = origin.anchor.validity.not_after + Duration::from_secs(1);
            self.origin_at(chain, after_expiry).filter(|next| next.not_after() > origin.not_after())
        };

        std::iter::successors(self.origin_at(chain, UNIX_EPOCH), longer_lasting).last()
    }

    /// Returns a chain's origin among the anchors that have not expired at this time.
    fn origin_at(&self, chain: &[CertificateDer<'_>], time: SystemTime) -> Option<Origin<'_>> {
        let (end_entity, intermediates) = chain.split_first()?;
        let end_entity = EndEntityCert::try_from(end_entity).ok()?;

        // The chain stops verifying when one of its certificates expires, so try each expiry,
        // latest first. Certificates that the path does not need may expire earlier.
        let mut ends: Vec<Validity> = chain.iter().filter_map(|der| Validity::of(der)).collect();
        ends.sort_by_key(|validity| Reverse(validity.not_after));
        ends.into_iter().find_map(|validity| {
            let times = Times { chain: unix_time(validity.not_after), anchor: unix_time(time) };
            let path =
                self.path(&end_entity, intermediates, PeerRole::Dialler, times, None).ok()?;
            Some(Origin { anchor: self.trusted_anchor(&path).ok()?, validity })
        })
    }

    /// Finds a path from a certificate to a trusted anchor.
    ///
    /// `revocation` has the lists to check the path against. Revoked anchors are always avoided.
    fn path<'a>(
        &'a self,
        end_entity: &'a EndEntityCert<'a>,
        intermediates: &'a [CertificateDer<'a>],
        role: PeerRole,
        times: Times,
        revocation: Option<RevocationOptions<'_>>,
    ) -> Result<VerifiedPath<'a>, Error> {
        if intermediates.len() > MAX_INTERMEDIATES {
            return Err(Error::MaximumPathDepthExceeded);
        }

        // If this fails, webpki goes on to look for another path.
        let check_trust = |path: &VerifiedPath<'_>| {
            let not_after = unix_time(self.trusted_until(path)?);
            if revocation.is_some() && self.lists.revokes(path, &self.provider) {
                Err(Error::CertRevoked)
            } else if times.anchor > not_after {
                Err(Error::CertExpired { time: times.anchor, not_after })
            } else {
                Ok(())
            }
        };
        end_entity.verify_for_usage(
            &self.algorithms.all(),
            &self.anchors,
            intermediates,
            times.chain,
            usage(role),
            revocation,
            Some(&check_trust),
        )
    }
}

/// Returns the latest start of validity that is after `now`, but within [`CLOCK_ALLOWANCE`].
pub(crate) fn imminent_start<'a>(
    chain: impl IntoIterator<Item = &'a CertificateDer<'a>>,
    now: UnixTime,
) -> Option<SystemTime> {
    let is_imminent = |start: &SystemTime| {
        let seconds_left = unix_time(*start).as_secs().saturating_sub(now.as_secs());
        (1..=CLOCK_ALLOWANCE.as_secs()).contains(&seconds_left)
    };

    let validities = chain.into_iter().filter_map(|certificate| Validity::of(certificate));
    validities.map(|validity| validity.not_before).filter(is_imminent).max()
}

/// Returns the first eight bytes of the certificate's hash, in openssl's notation.
fn fingerprint(hash: &dyn Hash, certificate: &[u8]) -> String {
    let hash = hash.hash(certificate);
    let bytes = hash.as_ref().iter().take(8).map(|byte| format!("{byte:02X}"));
    bytes.collect::<Vec<String>>().join(":")
}

fn usage(role: PeerRole) -> KeyUsage {
    match role {
        PeerRole::Dialler => KeyUsage::client_auth(),
        PeerRole::Listener => KeyUsage::server_auth(),
    }
}

/// Returns the earliest expiry on a path, not counting its anchor.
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
