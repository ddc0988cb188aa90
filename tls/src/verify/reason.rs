//! Describes the errors of `webpki` for operators. Its own messages are only `Debug` output.

use webpki::Error;

use crate::verify::algorithm::{name, unsupported};

/// Returns a phrase for an error message, in which "it" is the certificate, list or signature.
pub(crate) fn reason(error: &Error) -> String {
    match error {
        Error::UnsupportedSignatureAlgorithmContext(context)
        | Error::UnsupportedCrlSignatureAlgorithmContext(context) => {
            return unsupported(&name(&context.signature_algorithm_id));
        }
        Error::UnsupportedSignatureAlgorithmForPublicKeyContext(context)
        | Error::UnsupportedCrlSignatureAlgorithmForPublicKeyContext(context) => {
            return format!(
                "it does not match the issuer's {} key",
                name(&context.public_key_algorithm_id)
            );
        }
        Error::BadDer | Error::TrailingData(_) => "its encoding is damaged or not X.509",
        Error::CaUsedAsEndEntity => "the node's own certificate is marked as a CA",
        Error::EndEntityUsedAsCa => "an issuer's certificate is not marked as a CA",
        Error::InvalidCertValidity => "its validity ends before it begins",
        Error::InvalidSignatureForPublicKey | Error::InvalidCrlSignatureForPublicKey => {
            "it was not made with the key of the issuer of that name"
        }
        Error::IssuerNotCrlSigner => "the issuer's key usage lacks cRLSign",
        Error::MaximumPathDepthExceeded => "more than three other certificates came with it",
        Error::NameConstraintViolation => {
            "a name constraint of an issuer excludes it, or concerns URIs or directory names"
        }
        Error::PathLenConstraintViolated => "it has more intermediate CAs than an issuer allows",
        Error::UnsupportedCertVersion => {
            "it is not of X.509 version 3: it has no extensions, and so no name (openssl x509 -req \
             needs -extfile)"
        }
        other => return name_in_words(other),
    }
    .to_owned()
}

/// Converts `UnsupportedDeltaCrl` to "unsupported delta CRL".
fn name_in_words(error: &Error) -> String {
    let mut words = String::new();
    for letter in error.to_string().chars().take_while(char::is_ascii_alphanumeric) {
        if letter.is_ascii_uppercase() && !words.is_empty() {
            words.push(' ');
        }
        words.push(letter.to_ascii_lowercase());
    }
    words.replace("crl", "CRL")
}
