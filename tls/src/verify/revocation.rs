//! Loads certificate revocation lists (CRLs), and selects those that apply to a chain.
//!
//! An *anchor* is a trusted CA, and a *path* leads from a node's certificate to an anchor. An
//! issuer may split its revocations over several lists, each with its own *scope* (the issuing
//! distribution point).
//!
//! An anchor's list is verified when it is loaded. The list of any other CA can only be verified
//! once a path supplies that CA's key. That includes the list of an intermediate CA that is an
//! anchor with one key, but has signed the list with another.

use std::sync::Arc;
use std::time::SystemTime;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{SubjectPublicKeyInfoDer, TrustAnchor};
use webpki::{Cert, CertRevocationList, OwnedCertRevocationList, VerifiedPath};
use x509_parser::extensions::ParsedExtension;
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::FromDer as _;

use crate::error::debug_is_message;
use crate::time_text::Utc;
use crate::verify::algorithm;
use crate::verify::reason::reason;
use crate::verify::x509::{is_valid_signature, system_time};

/// Information about a revocation list.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RevocationListInfo {
    /// The issuer's distinguished name, escaped for logs.
    pub issuer: Arc<str>,
    /// The CRL number in decimal, which some issuers omit.
    pub number: Option<String>,
    /// When it was created.
    pub this_update: SystemTime,
    /// When the next one is due. An outdated list stays in use.
    pub next_update: SystemTime,
    /// Number of revoked certificates.
    pub revoked: usize,
}

impl RevocationListInfo {
    pub(crate) fn is_outdated(&self, now: SystemTime) -> bool {
        self.next_update <= now
    }

    /// Names the list in a warning.
    pub(crate) fn name(&self) -> String {
        let number = self.number.as_ref().map(|number| format!("number {number}, "));
        let date = Utc(self.this_update);
        format!("the revocation list of {} ({}{date})", self.issuer, number.unwrap_or_default())
    }

    /// Returns a warning if the next list is overdue.
    pub(crate) fn warning(&self, now: SystemTime) -> Option<String> {
        self.is_outdated(now).then(|| {
            format!(
                "the revocation list of {} is outdated, because the next one was due at {}; fetch \
                 the current list, or remove this one if its CA is no longer trusted",
                self.issuer,
                Utc(self.next_update)
            )
        })
    }
}

debug_is_message!(RevocationListError);

/// A revocation list cannot be used.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RevocationListError {
    /// The list is malformed, or of an unsupported kind.
    ///
    /// Delta lists, indirect lists, lists without a next update, and lists that are restricted to
    /// certain reasons are not supported.
    #[error("a revocation list cannot be used: {reason}; publish complete lists (RFC 5280, v2)")]
    Unusable {
        /// A description of the problem.
        reason: Arc<str>,
    },
    /// The list names a trusted CA as issuer, but that CA has not signed it.
    #[error(
        "the revocation list of {issuer} is not signed by a trusted CA of that name; if you \
         have removed an old CA, remove its list too, and otherwise fetch the list again, or trust \
         the CA certificate whose key has signed it"
    )]
    NotSigned {
        /// The named issuer.
        issuer: Arc<str>,
    },
}

/// A parsed revocation list.
#[derive(Debug)]
struct List {
    crl: CertRevocationList<'static>,
    info: RevocationListInfo,
    /// The CRL number, which increases with each list of an issuer and scope.
    number: Option<BigUint>,
    /// The identifier of the signing key, according to the list.
    key_id: Option<Vec<u8>>,
    /// The key of the trust anchor that signed the list, if any.
    anchor_key: Option<SubjectPublicKeyInfoDer<'static>>,
    /// The name of its signature algorithm, if the provider cannot verify that.
    unsupported_algorithm: Option<String>,
    /// The bytes that `signature` covers.
    signed: Vec<u8>,
    signature: Vec<u8>,
}

/// The lists in use. For each issuer and scope, the newest genuine one applies.
#[derive(Debug, Default)]
pub(crate) struct RevocationLists {
    /// Sorted newest first, because webpki uses the first one that matches.
    lists: Vec<List>,
    /// Unverified lists, sorted newest first, which apply if a path's issuer has not signed the one
    /// in `lists`. They either name an anchor but are of another key, or are superseded by a list
    /// that may turn out to be forged.
    alternatives: Vec<List>,
    /// Whether several keys share an issuer's name, so that the name does not identify the list.
    has_ambiguous_issuers: bool,
}

impl RevocationLists {
    /// Adds a list, which supersedes older ones of its issuer and scope.
    pub(crate) fn add(
        &mut self,
        der: &[u8],
        anchors: &[TrustAnchor<'_>],
        provider: &CryptoProvider,
    ) -> Result<(), RevocationListError> {
        let list = List::load(der, anchors, provider)?;

        match self.lists.iter_mut().find(|other| other.is_same_series(&list)) {
            Some(other) => {
                let older =
                    if list.is_newer_than(other) { std::mem::replace(other, list) } else { list };
                if !older.is_verified() {
                    self.add_alternative(older);
                }
            }
            None => {
                self.has_ambiguous_issuers |= list.shares_name_with_other_anchor(anchors)
                    || self.lists.iter().any(|other| other.same_name_and_scope(&list));
                self.lists.push(list);
            }
        }

        self.lists.sort_by_key(|list| std::cmp::Reverse(list.info.this_update));
        Ok(())
    }

    /// Adds a list that names an anchor, but may be signed by an earlier or later key of that CA.
    ///
    /// Each anchor of that name must have a trusted issuer, which can certify other keys. It must
    /// also have its own list already, so that an unverified one can never replace that.
    pub(crate) fn add_for_other_key(
        &mut self,
        der: &[u8],
        anchors: &[TrustAnchor<'_>],
        has_trusted_issuer: impl Fn(usize) -> bool,
    ) -> Result<(), RevocationListError> {
        let list = List::parse(der)?;

        for (index, anchor) in anchors.iter().enumerate() {
            if *anchor.subject != *list.crl.issuer() {
                continue;
            }

            let own = self.of_anchor(anchor).find(|own| own.same_name_and_scope(&list));
            let may_be_of_other_key =
                own.is_some_and(|own| list.key_id.is_none() || list.key_id != own.key_id);
            if !(may_be_of_other_key && has_trusted_issuer(index)) {
                return Err(RevocationListError::NotSigned { issuer: list.info.issuer });
            }
        }

        self.add_alternative(list);
        Ok(())
    }

    fn add_alternative(&mut self, list: List) {
        let at = self.alternatives.partition_point(|other| !list.is_newer_than(other));
        self.alternatives.insert(at, list);
    }

    /// Returns the lists that an anchor has signed.
    fn of_anchor(&self, anchor: &TrustAnchor<'_>) -> impl Iterator<Item = &List> {
        let key = Some(webpki::spki_for_anchor(anchor));
        let name = anchor.subject.as_ref();
        self.lists.iter().filter(move |list| list.anchor_key == key && list.crl.issuer() == name)
    }

    /// Returns a list and its alternatives. The first that a path's issuer has signed applies.
    fn candidates<'a>(&'a self, list: &'a List) -> impl Iterator<Item = &'a List> {
        let alternatives = self.alternatives.iter().filter(|other| other.is_alternative_to(list));
        std::iter::once(list).chain(alternatives)
    }

    /// Returns whether any list revokes a certificate on the path.
    ///
    /// webpki reads only the first list whose scope matches. Checking all of them is safe, because
    /// an issuer's serial numbers are unique across its scopes.
    pub(crate) fn revokes(&self, path: &VerifiedPath<'_>, provider: &CryptoProvider) -> bool {
        with_issuer_keys(path).any(|(certificate, issuer_key)| {
            self.is_revoked(certificate.issuer(), certificate.serial(), &issuer_key, provider)
        })
    }

    /// Returns whether the issuer with this name and key has revoked a serial number.
    pub(crate) fn is_revoked(
        &self,
        issuer_name: &[u8],
        serial: &[u8],
        issuer_key: &SubjectPublicKeyInfoDer<'_>,
        provider: &CryptoProvider,
    ) -> bool {
        let has_serial = |list: &List| list.contains(issuer_name, serial);
        let is_genuine = |list: &&List| list.is_signed_by(issuer_key, provider);

        // Looking for the serial number first spares most certificates the signature checks.
        self.lists
            .iter()
            .filter(|list| self.candidates(list).any(has_serial))
            .any(|list| self.candidates(list).find(is_genuine).is_some_and(has_serial))
    }

    /// Finds a list that has a serial number under the issuer's name, but lacks that key's
    /// signature.
    pub(crate) fn find_unverified(
        &self,
        issuer_name: &[u8],
        serial: &[u8],
        issuer_key: &SubjectPublicKeyInfoDer<'_>,
        provider: &CryptoProvider,
    ) -> Option<&RevocationListInfo> {
        self.with_alternatives()
            .filter(|list| list.contains(issuer_name, serial))
            .find(|list| !list.is_signed_by(issuer_key, provider))
            .map(|list| &list.info)
    }

    /// Returns whether a list under this name has a serial number, without checking who signed it.
    pub(crate) fn is_listed(&self, issuer_name: &[u8], serial: &[u8]) -> bool {
        self.lists.iter().any(|list| list.contains(issuer_name, serial))
    }

    pub(crate) fn has_list_of(&self, anchor: &TrustAnchor<'_>) -> bool {
        self.of_anchor(anchor).next().is_some()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lists.is_empty()
    }

    /// Returns every list, each before the older ones of its series.
    fn with_alternatives(&self) -> impl Iterator<Item = &List> {
        self.lists.iter().chain(&self.alternatives)
    }

    /// Describes the newest list of each issuer, key and scope whose algorithm is supported.
    pub(crate) fn infos(&self) -> impl Iterator<Item = &RevocationListInfo> {
        let usable =
            || self.with_alternatives().filter(|list| list.unsupported_algorithm.is_none());
        usable().enumerate().filter_map(move |(at, list)| {
            let is_superseded = usable().take(at).any(|other| other.is_same_series(list));
            (!is_superseded).then_some(&list.info)
        })
    }

    /// Returns a warning for each list that would apply, but for its algorithm.
    pub(crate) fn algorithm_warnings(&self) -> impl Iterator<Item = String> {
        self.lists.iter().filter_map(|list| {
            let reason = algorithm::unsupported(list.unsupported_algorithm.as_ref()?);
            Some(format!(
                "{} cannot be verified, because {reason}; have the CA sign it with another \
                 algorithm",
                list.info.name()
            ))
        })
    }

    /// Returns whether lists must be selected with [`for_path`](Self::for_path).
    pub(crate) fn depend_on_path(&self) -> bool {
        self.has_ambiguous_issuers || !self.alternatives.is_empty()
    }

    pub(crate) fn all(&self) -> Vec<&CertRevocationList<'static>> {
        self.lists.iter().map(|list| &list.crl).collect()
    }

    /// Returns the lists that apply to a path, based on the keys of its issuers.
    ///
    /// This is needed if several keys share an issuer's name, for example after a CA was replaced
    /// by one with the same name. webpki would use the first list with that name, and reject every
    /// node whose issuer has not signed it.
    pub(crate) fn for_path(
        &self,
        path: &VerifiedPath<'_>,
        provider: &CryptoProvider,
    ) -> Vec<&CertRevocationList<'static>> {
        let lists: Vec<&List> =
            self.lists.iter().map(|list| self.candidate_for(list, path, provider)).collect();
        if !self.has_ambiguous_issuers {
            return lists.iter().map(|list| &list.crl).collect();
        }

        let keys: Vec<_> = with_issuer_keys(path).map(|(_, key)| key).collect();
        let signed_on_path = |list: &List| keys.iter().any(|key| list.is_signed_by(key, provider));
        let has_signed_namesake = |list: &List| {
            lists.iter().any(|other| other.same_name_and_scope(list) && signed_on_path(other))
        };

        let kept = lists.iter().filter(|list| match &list.anchor_key {
            Some(key) => keys.contains(key),
            // A list of an intermediate CA is omitted only if another one was signed by an issuer
            // in this chain. A list that no issuer has signed stays, and webpki rejects the chain.
            // Otherwise a forged list would have the same effect as none.
            None => signed_on_path(list) || !has_signed_namesake(list),
        });
        kept.map(|list| &list.crl).collect()
    }

    /// Chooses between a list and its alternatives.
    ///
    /// If the path's issuer has signed none, an unverified one makes webpki reject the chain.
    fn candidate_for<'a>(
        &'a self,
        list: &'a List,
        path: &VerifiedPath<'_>,
        provider: &CryptoProvider,
    ) -> &'a List {
        let Some(unverified) = self.candidates(list).nth(1) else { return list };
        let issued = with_issuer_keys(path).find(|(cert, _)| cert.issuer() == list.crl.issuer());
        let Some((_, key)) = issued else { return list };

        let genuine = self.candidates(list).find(|other| other.is_signed_by(&key, provider));
        genuine.unwrap_or(unverified)
    }
}

/// Returns each certificate on a path, with the key of its issuer.
pub(super) fn with_issuer_keys<'a>(
    path: &'a VerifiedPath<'a>,
) -> impl Iterator<Item = (&'a Cert<'a>, SubjectPublicKeyInfoDer<'static>)> {
    let certificates =
        std::iter::once(&**path.end_entity()).chain(path.intermediate_certificates());
    let issuer_keys = path.intermediate_certificates().map(|ca| ca.subject_public_key_info());
    certificates.zip(issuer_keys.chain([webpki::spki_for_anchor(path.anchor())]))
}

impl List {
    /// Parses a list, and verifies its signature if it names an anchor as its issuer.
    fn load(
        der: &[u8],
        anchors: &[TrustAnchor<'_>],
        provider: &CryptoProvider,
    ) -> Result<List, RevocationListError> {
        let mut list = List::parse(der)?;

        let mut candidates =
            anchors.iter().filter(|anchor| anchor.subject.as_ref() == list.crl.issuer()).peekable();
        if candidates.peek().is_none() {
            list.unsupported_algorithm = unsupported_algorithm(der, provider);
            return Ok(list);
        }

        let signer =
            candidates.map(webpki::spki_for_anchor).find(|key| list.is_signed_by(key, provider));
        if signer.is_some() {
            list.anchor_key = signer;
            return Ok(list);
        }

        // The signature may be genuine, but use an algorithm that the provider lacks.
        if let Some(name) = unsupported_algorithm(der, provider) {
            return Err(unusable(&algorithm::unsupported(&name)));
        }
        Err(RevocationListError::NotSigned { issuer: list.info.issuer })
    }

    /// Parses a list with webpki, and with x509-parser for the fields that webpki does not expose.
    fn parse(der: &[u8]) -> Result<List, RevocationListError> {
        let (_, parsed) = x509_parser::revocation_list::CertificateRevocationList::from_der(der)
            .map_err(|_| unusable(&reason(&webpki::Error::BadDer)))?;
        if parsed.version().is_none() {
            return Err(unusable("it is of version 1 (openssl ca needs a crlnumber)"));
        }
        let crl = OwnedCertRevocationList::from_der(der)
            .map_err(|error| unusable(&reason(&error)))?
            .into();

        let out_of_range = || unusable("its times are out of range");
        let this_update = system_time(parsed.last_update()).ok_or_else(out_of_range)?;
        let next_update = parsed.next_update().and_then(system_time).ok_or_else(out_of_range)?;
        let key_id =
            parsed.extensions().iter().find_map(|extension| match extension.parsed_extension() {
                ParsedExtension::AuthorityKeyIdentifier(id) => {
                    id.key_identifier.as_ref().map(|id| id.0.to_vec())
                }
                _ => None,
            });

        Ok(List {
            crl,
            info: RevocationListInfo {
                issuer: crate::escape_untrusted(parsed.issuer().to_string().as_bytes(), 256).into(),
                number: parsed.crl_number().map(ToString::to_string),
                this_update,
                next_update,
                revoked: parsed.iter_revoked_certificates().count(),
            },
            number: parsed.crl_number().cloned(),
            key_id,
            anchor_key: None,
            unsupported_algorithm: None,
            signed: parsed.tbs_cert_list.as_ref().to_vec(),
            signature: parsed.signature_value.data.to_vec(),
        })
    }

    fn contains(&self, issuer_name: &[u8], serial: &[u8]) -> bool {
        self.crl.issuer() == issuer_name && matches!(self.crl.find_serial(serial), Ok(Some(_)))
    }

    fn same_name_and_scope(&self, other: &List) -> bool {
        self.crl.issuer() == other.crl.issuer()
            && self.crl.issuing_distribution_point() == other.crl.issuing_distribution_point()
    }

    /// Returns whether both lists have the same issuer, key and scope, so that only the newer
    /// counts.
    fn is_same_series(&self, other: &List) -> bool {
        self.same_name_and_scope(other)
            && match (&self.anchor_key, &other.anchor_key) {
                (None, None) => self.key_id == other.key_id,
                (one, another) => one == another,
            }
    }

    /// Returns whether an anchor's signature was verified when the list was loaded.
    fn is_verified(&self) -> bool {
        self.anchor_key.is_some()
    }

    /// Returns whether this list may apply in place of `preferred`.
    ///
    /// The keys of a CA that is no anchor each have their own list. An older list of one key must
    /// not stand in for that of another, or it would apply alongside its own successor.
    fn is_alternative_to(&self, preferred: &List) -> bool {
        if preferred.is_verified() {
            self.same_name_and_scope(preferred)
        } else {
            self.is_same_series(preferred)
        }
    }

    /// Compares CRL numbers (RFC 5280, section 5.2.3), and then dates.
    fn is_newer_than(&self, other: &List) -> bool {
        (&self.number, self.info.this_update) > (&other.number, other.info.this_update)
    }

    /// Returns whether an anchor signed this list, and another one has its name but a different
    /// key.
    fn shares_name_with_other_anchor(&self, anchors: &[TrustAnchor<'_>]) -> bool {
        self.anchor_key.as_ref().is_some_and(|key| {
            anchors.iter().any(|anchor| {
                anchor.subject.as_ref() == self.crl.issuer()
                    && webpki::spki_for_anchor(anchor) != *key
            })
        })
    }

    fn is_signed_by(&self, key: &SubjectPublicKeyInfoDer<'_>, provider: &CryptoProvider) -> bool {
        is_valid_signature(key, &self.signed, &self.signature, provider)
    }
}

/// Returns the name of a list's signature algorithm, if the provider lacks it.
fn unsupported_algorithm(der: &[u8], provider: &CryptoProvider) -> Option<String> {
    let used = crate::der::fields(der).get(1)?.data;
    let supported = provider.signature_verification_algorithms.all;
    supported.iter().all(|known| *known.signature_alg_id() != *used).then(|| algorithm::name(used))
}

fn unusable(reason: &str) -> RevocationListError {
    RevocationListError::Unusable { reason: crate::escape_untrusted(reason.as_bytes(), 256).into() }
}
