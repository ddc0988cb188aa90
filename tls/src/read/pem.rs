//! Finds PEM sections, even if an editor, shell or template has indented, quoted or re-encoded
//! them.
//!
//! rustls only decodes each section. Its own search skips any section that does not start at the
//! first byte of a line, which would silently drop CAs and revocation lists.

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use super::item::{ENCRYPTED_KEY, Item, REQUEST};

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
/// How a PEM file starts if it is encoded in base64 once more.
const BEGIN_IN_BASE64: &str = "LS0tLS1CRUdJTi";
/// How a DER sequence of 128 bytes or more starts in base64.
const DER_IN_BASE64: &str = "MI";

/// Extracts the ASCII characters from text in UTF-8, UTF-16 or UTF-32, and normalises line breaks.
///
/// Encodings may be mixed, as after `cat` or PowerShell's `>>`. Zero bytes are dropped, and
/// non-ASCII bytes, such as byte order marks, become spaces.
pub(crate) fn plain_text(bytes: &[u8]) -> String {
    let characters = bytes.iter().filter_map(|byte| match byte {
        0 => None,
        0x80.. => Some(' '),
        ascii => Some(char::from(*ascii)),
    });
    characters.collect::<String>().replace("\r\n", "\n").replace('\r', "\n")
}

/// Replaces a section with other text before it, since a commented-out CA must not be trusted.
const COMMENTED_OUT: Item = Item::Convertible(
    "a PEM section behind other text or a comment sign",
    "start it on a line of its own, or remove it",
);

/// Returns whether this text may precede a section on its line.
fn is_indent(text: &str) -> bool {
    text.chars().all(|character| matches!(character, ' ' | '\t' | '"' | '\''))
}

/// Appends an item for each section of `text`, and for any data outside the sections.
pub(super) fn parse(text: &str, items: &mut Vec<Item>) {
    // Line breaks may be escaped, as in a JSON string.
    let text = strip_comments(text, items).replace("\\r", "\n").replace("\\n", "\n");

    let mut pieces = text.split(BEGIN);
    // The text between the previous section and the next one.
    let mut between = pieces.next().unwrap_or_default();
    for piece in pieces {
        items.extend(stray_data(between));

        let line_start = between.rsplit('\n').next().unwrap_or_default();
        let section = split_section(piece);
        match &section {
            _ if !is_indent(line_start) => items.push(COMMENTED_OUT),
            Ok(section) => items.extend(decode(section.label, section.body)),
            Err(reason) => items.push(Item::Damaged(reason)),
        }

        between = section.map_or(piece, |section| section.rest);
    }
    items.extend(stray_data(between));
}

/// Removes the lines that start with `#`, and appends an item for each one that hides a section.
///
/// Whole lines are removed first, because a single one can contain several sections.
fn strip_comments(text: &str, items: &mut Vec<Item>) -> String {
    let mut uncommented = String::new();
    for line in text.split_inclusive('\n') {
        match line.split_once('#') {
            Some((before, comment)) if is_indent(before) => {
                if comment.contains(BEGIN) {
                    items.push(COMMENTED_OUT);
                }
            }
            _ => uncommented.push_str(line),
        }
    }
    uncommented
}

struct Section<'a> {
    /// The type of content, such as `CERTIFICATE`.
    label: &'a str,
    body: &'a str,
    /// The text after the section's end marker.
    rest: &'a str,
}

/// Parses the text that follows a [`BEGIN`] marker.
fn split_section(piece: &str) -> Result<Section<'_>, &'static str> {
    let start = piece.split_once(DASHES).filter(|(label, _)| !label.contains('\n'));
    let (label, rest) = start.ok_or("a section begins with a malformed line")?;
    let end = rest.split_once(&format!("{END}{label}{DASHES}"));
    let (body, rest) = end.ok_or("a section has no END line, and may be incomplete")?;
    Ok(Section { label, body, rest })
}

/// Decodes a section. Returns `None` if it can be ignored without a warning.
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
        _ => Ok(unsupported(label)),
    };

    // The decoder's own error may quote a part of a key.
    Some(decoded.unwrap_or(Item::Damaged("a section is not base64")))
}

/// Describes a section that a node cannot use.
fn unsupported(label: &str) -> Item {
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

/// Detects credentials in the text between sections, which should only contain comments.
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
    } else if has_base64(BEGIN_IN_BASE64) {
        Some(Item::Convertible("PEM that is encoded in base64", "decode it with base64 -d FILE"))
    } else if text.contains(END) || has_base64(DER_IN_BASE64) {
        Some(Item::Convertible(
            "base64 without a valid BEGIN line",
            "restore the lines -----BEGIN ...----- and -----END ...-----",
        ))
    } else {
        None
    }
}
