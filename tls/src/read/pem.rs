//! Finds PEM sections in text that editors, shells and templates have handled.
//!
//! rustls decodes each section. Its own search passes over any section that does not start at the
//! first byte of a line, which would drop CAs and revocation lists without a word.

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use super::item::{ENCRYPTED_KEY, Item, REQUEST};

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

/// The ASCII characters of a text in UTF-8, UTF-16 or UTF-32, or in a mix of them, as `cat` and
/// PowerShell's `>>` produce. Other bytes, such as byte order marks, become spaces.
pub(crate) fn plain_text(bytes: &[u8]) -> String {
    let characters = bytes.iter().filter_map(|byte| match byte {
        0 => None,
        0x80.. => Some(' '),
        ascii => Some(char::from(*ascii)),
    });
    characters.collect::<String>().replace("\r\n", "\n").replace('\r', "\n")
}

/// A CA that was commented out, in whatever way, must not be trusted.
const COMMENTED_OUT: Item = Item::Convertible(
    "a PEM section behind other text or a comment sign",
    "start it on a line of its own, or remove it",
);

fn is_indent(text: &str) -> bool {
    text.chars().all(|character| matches!(character, ' ' | '\t' | '"' | '\''))
}

pub(super) fn parse(text: &str, items: &mut Vec<Item>) {
    let mut uncommented = String::new();
    for line in text.split_inclusive('\n') {
        // One comment can have several sections.
        match line.split_once('#') {
            Some((before, comment)) if is_indent(before) => {
                items.extend(comment.contains(BEGIN).then_some(COMMENTED_OUT));
            }
            _ => uncommented.push_str(line),
        }
    }
    // As in a JSON string.
    let text = uncommented.replace("\\r", "\n").replace("\\n", "\n");
    let mut pieces = text.split(BEGIN);
    let mut between = pieces.next().unwrap_or_default();
    for piece in pieces {
        items.extend(stray_data(between));
        let indent = between.rsplit('\n').next().unwrap_or_default();
        let section = split_section(piece);
        between = section.map_or(piece, |(_, _, rest)| rest);
        if !is_indent(indent) {
            items.push(COMMENTED_OUT);
            continue;
        }
        items.extend(match section {
            Ok((label, body, _)) => decode(label, body),
            Err(reason) => Some(Item::Damaged(reason)),
        });
    }
    items.extend(stray_data(between));
}

/// Splits what follows `BEGIN` into the label, the body, and the text behind the section.
fn split_section(piece: &str) -> Result<(&str, &str, &str), &'static str> {
    let start = piece.split_once(DASHES).filter(|(label, _)| !label.contains('\n'));
    let (label, rest) = start.ok_or("a section begins with a malformed line")?;
    let end = rest.split_once(&format!("{END}{label}{DASHES}"));
    let (body, rest) = end.ok_or("a section has no END line, and may be incomplete")?;
    Ok((label, body, rest))
}

fn decode(label: &str, body: &str) -> Option<Item> {
    let base64: String = body.split_whitespace().collect();
    let pem = format!("{BEGIN}{label}{DASHES}\n{base64}\n{END}{label}{DASHES}\n").into_bytes();
    let decoded = match label {
        // openssl writes the curve in front of a key that names it too.
        "EC PARAMETERS" => return None,
        // Older tools encrypt a key without changing its label.
        _ if body.contains("Proc-Type: 4,ENCRYPTED") => Ok(ENCRYPTED_KEY),
        "CERTIFICATE" => CertificateDer::from_pem_slice(&pem).map(Item::Certificate),
        "X509 CRL" => CertificateRevocationListDer::from_pem_slice(&pem).map(Item::List),
        "PRIVATE KEY" | "EC PRIVATE KEY" | "RSA PRIVATE KEY" => {
            PrivateKeyDer::from_pem_slice(&pem).map(Item::Key)
        }
        _ => Ok(unread(label)),
    };
    // The decoder's own error may quote a part of a key.
    Some(decoded.unwrap_or(Item::Damaged("a section is not base64")))
}

fn unread(label: &str) -> Item {
    match label {
        "ENCRYPTED PRIVATE KEY" => ENCRYPTED_KEY,
        "PKCS7" | "PKCS #7 SIGNED DATA" => Item::Convertible(
            "a PKCS #7 bundle",
            "convert it with openssl pkcs7 -print_certs -in FILE -out NEW_FILE",
        ),
        // Its trust settings may say that the certificate is to be distrusted.
        "TRUSTED CERTIFICATE" | "X509 CERTIFICATE" => Item::Convertible(
            "a certificate in a format of OpenSSL's own",
            "convert it with openssl x509 -in FILE -out NEW_FILE",
        ),
        "OPENSSH PRIVATE KEY" => Item::Convertible(
            "an OpenSSH key",
            "convert a copy of an ECDSA or RSA key with ssh-keygen -p -m PKCS8 -f COPY",
        ),
        "CERTIFICATE REQUEST" | "NEW CERTIFICATE REQUEST" => REQUEST,
        "PUBLIC KEY" | "RSA PUBLIC KEY" => Item::Other("a public key"),
        _ => Item::Other("a PEM section of an unknown kind"),
    }
}

/// What the text between sections contains besides comments.
fn stray_data(text: &str) -> Option<Item> {
    let has_base64 = |start: &str| {
        text.split_whitespace().any(|word| word.len() >= 60 && word.starts_with(start))
    };
    // Every certificate, key and list has the tag of an object identifier.
    if text.contains('\x06') {
        Some(Item::Convertible(
            "binary data",
            "convert it to PEM, or fetch it again if it is damaged",
        ))
    } else if has_base64("LS0tLS1CRUdJTi") {
        Some(Item::Convertible("PEM that is encoded in base64", "decode it with base64 -d FILE"))
    } else if text.contains(END) || has_base64("MI") {
        Some(Item::Convertible(
            "base64 without a valid BEGIN line",
            "restore the lines -----BEGIN ...----- and -----END ...-----",
        ))
    } else {
        None
    }
}
