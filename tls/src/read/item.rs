//! Classifies the items in a credential file, such as certificates and keys.
//!
//! Unsupported formats are recognised too, so that an error can say how to convert them.

use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use x509_parser::asn1_rs::{Any, FromBer as _, Tag};

use crate::der;

/// The first bytes of the two formats of Java key stores.
const JKS_MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const JCEKS_MAGIC: [u8; 4] = [0xce; 4];
/// The first byte of all other binary formats.
const DER_SEQUENCE: u8 = 0x30;

/// One PEM section or binary structure in a file.
#[derive(PartialEq, Eq)]
pub(super) enum Item {
    Certificate(CertificateDer<'static>),
    Key(PrivateKeyDer<'static>),
    /// A certificate revocation list.
    List(CertificateRevocationListDer<'static>),
    /// A broken PEM section, and what is wrong with it.
    Damaged(&'static str),
    /// An unsupported format: its description, and advice on how to convert it.
    Convertible(&'static str, &'static str),
    /// The name of something that a node has no use for.
    Other(&'static str),
}

pub(super) const REQUEST: Item = Item::Other("a certificate request");
pub(super) const ENCRYPTED_KEY: Item = Item::Convertible(
    "an encrypted private key",
    "decrypt it, for example with openssl pkey -in FILE -out NEW_FILE",
);
const PKCS7: Item = Item::Convertible(
    "a PKCS #7 bundle",
    "convert it with openssl pkcs7 -inform DER -print_certs -in FILE -out NEW_FILE",
);
const PKCS12: Item = Item::Convertible(
    "a PKCS #12 archive",
    "convert it with openssl pkcs12 -nodes -in FILE -out NEW_FILE",
);
const JAVA_KEY_STORE: Item = Item::Convertible(
    "a Java key store",
    "convert it with keytool -importkeystore -srckeystore FILE -destkeystore NEW.p12, and then \
     openssl pkcs12 -nodes -in NEW.p12 -out NEW_FILE",
);

impl Item {
    /// Removes a binary item from the start of `bytes`. Leaves them unchanged if there is none.
    pub(super) fn split_binary(bytes: &mut &[u8]) -> Option<Item> {
        if bytes.starts_with(&JKS_MAGIC) || bytes.starts_with(&JCEKS_MAGIC) {
            *bytes = &[];
            return Some(JAVA_KEY_STORE);
        }
        if !bytes.starts_with(&[DER_SEQUENCE]) {
            return None;
        }

        let (rest, _) = Any::from_ber(bytes).ok()?;
        let item = Item::from_der(&bytes[..bytes.len() - rest.len()])?;
        *bytes = rest;
        Some(item)
    }

    /// Identifies a DER sequence by the types of its fields, since DER has no labels.
    fn from_der(whole: &[u8]) -> Option<Item> {
        let fields = der::fields(whole);
        let item = match tags(&fields)[..] {
            // Signed data, an algorithm and a signature.
            [Tag::Sequence, Tag::Sequence, Tag::BitString] => {
                let signed = tags(&der::values(fields[0].data));
                // The times of a certificate are one level deeper, and a request has four fields.
                if signed.contains(&Tag::UtcTime) || signed.contains(&Tag::GeneralizedTime) {
                    Item::List(whole.to_vec().into())
                } else if signed.len() > 4 {
                    Item::Certificate(whole.to_vec().into())
                } else {
                    REQUEST
                }
            }
            [Tag::Sequence, Tag::OctetString] => ENCRYPTED_KEY,
            [Tag::Oid, Tag(0)] => PKCS7,
            // PKCS #12 has version 3, whereas private keys have 0 or 1.
            [Tag::Integer, Tag::Sequence, ..] if fields[0].data == [3] => PKCS12,
            _ => Item::Key(PrivateKeyDer::try_from(whole).ok()?.clone_key()),
        };
        Some(item)
    }

    pub(super) fn certificate(&self) -> Option<CertificateDer<'static>> {
        if let Item::Certificate(certificate) = self { Some(certificate.clone()) } else { None }
    }

    pub(super) fn key(&self) -> Option<PrivateKeyDer<'static>> {
        if let Item::Key(key) = self { Some(key.clone_key()) } else { None }
    }

    pub(super) fn list(&self) -> Option<CertificateRevocationListDer<'static>> {
        if let Item::List(list) = self { Some(list.clone()) } else { None }
    }

    /// Describes the item for an error message.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Item::Certificate(_) => "a certificate",
            Item::Key(_) => "a private key",
            Item::List(_) => "a certificate revocation list",
            Item::Damaged(_) => "a damaged PEM section",
            Item::Convertible(name, _) | Item::Other(name) => name,
        }
    }

    pub(super) fn remedy(&self) -> Option<&'static str> {
        if let Item::Convertible(_, remedy) = self { Some(remedy) } else { None }
    }
}

fn tags(values: &[Any<'_>]) -> Vec<Tag> {
    values.iter().map(Any::tag).collect()
}
