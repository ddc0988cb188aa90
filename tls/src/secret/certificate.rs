//! Encodes the CA and node certificates that are derived from a shared secret (RFC 5280, 4.1).
//!
//! Each field is spelled out, because nodes compare the CA by its fingerprint. A certificate
//! library may choose other defaults in its next version.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::SignatureScheme;
use rustls::pki_types::CertificateDer;
use rustls::sign::SigningKey;
use yasna::models::ObjectIdentifier;
use yasna::tags::{TAG_GENERALIZEDTIME, TAG_UTCTIME};
use yasna::{DERWriter, Tag, construct_der};

/// Versions are encoded from 0.
const X509_V3: u8 = 2;
/// Marks a subject alternative name as a URI.
const URI_TAG: u64 = 6;

// Object identifiers.
const ED25519: &[u64] = &[1, 3, 101, 112];
const COMMON_NAME: &[u64] = &[2, 5, 4, 3];
const SUBJECT_ALT_NAME: &[u64] = &[2, 5, 29, 17];
const BASIC_CONSTRAINTS: &[u64] = &[2, 5, 29, 19];

/// Returns the end of the year 9999, which X.509 uses for a certificate that does not expire.
pub(crate) fn never() -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(253_402_300_799)
}

/// An issuer or a subject.
pub(super) struct Party {
    pub(super) name: String,
    pub(super) key: Arc<dyn SigningKey>,
}

/// The kind of certificate to issue.
pub(super) enum Role {
    Ca,
    Node { san: String },
}

/// Issues a certificate that never expires. Returns `None` if the provider lacks Ed25519.
pub(super) fn issue(
    issuer: &Party,
    subject: &Party,
    role: &Role,
) -> Option<CertificateDer<'static>> {
    let public_key = subject.key.public_key()?;
    let serial = if matches!(role, Role::Ca) { 1 } else { 2 };

    let signed = construct_der(|writer| {
        writer.write_sequence(|fields| {
            fields.next().write_tagged(Tag::context(0), |version| version.write_u8(X509_V3));
            fields.next().write_u8(serial);
            algorithm(fields.next());
            name(fields.next(), &issuer.name);
            fields.next().write_sequence(|validity| {
                text(validity.next(), TAG_UTCTIME, "700101000000Z");
                text(validity.next(), TAG_GENERALIZEDTIME, "99991231235959Z");
            });
            name(fields.next(), &subject.name);
            fields.next().write_der(&public_key);
            fields.next().write_tagged(Tag::context(3), |tagged| {
                tagged.write_sequence(|extensions| extension(extensions.next(), role));
            });
        });
    });

    let signature = issuer.key.choose_scheme(&[SignatureScheme::ED25519])?.sign(&signed).ok()?;
    let certificate = construct_der(|writer| {
        writer.write_sequence(|fields| {
            fields.next().write_der(&signed);
            algorithm(fields.next());
            fields.next().write_bitvec_bytes(&signature, 8 * signature.len());
        });
    });
    Some(certificate.into())
}

/// Writes the only extension, which is critical: `CA:TRUE` for a CA, or the URI of a node.
fn extension(writer: DERWriter<'_>, role: &Role) {
    let id = if matches!(role, Role::Ca) { BASIC_CONSTRAINTS } else { SUBJECT_ALT_NAME };
    let value = construct_der(|writer| {
        writer.write_sequence(|value| match role {
            Role::Ca => value.next().write_bool(true),
            Role::Node { san } => text(value.next(), Tag::context(URI_TAG), san),
        });
    });

    writer.write_sequence(|fields| {
        fields.next().write_oid(&ObjectIdentifier::from_slice(id));
        fields.next().write_bool(true);
        fields.next().write_bytes(&value);
    });
}

fn algorithm(writer: DERWriter<'_>) {
    writer.write_sequence(|fields| fields.next().write_oid(&ObjectIdentifier::from_slice(ED25519)));
}

/// Writes a distinguished name that consists of a common name.
fn name(writer: DERWriter<'_>, common_name: &str) {
    writer.write_sequence(|names| {
        names.next().write_set(|attributes| {
            attributes.next().write_sequence(|attribute| {
                attribute.next().write_oid(&ObjectIdentifier::from_slice(COMMON_NAME));
                attribute.next().write_utf8_string(common_name);
            });
        });
    });
}

fn text(writer: DERWriter<'_>, tag: Tag, text: &str) {
    writer.write_tagged_implicit(tag, |value| value.write_bytes(text.as_bytes()));
}
