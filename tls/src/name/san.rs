//! Node names in certificates: the template for a subject alternative name (SAN).

use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;

use crate::error::debug_is_message;
use crate::name::dns;
use crate::name::segment::{Place, SanError, check_id, decode, encode};

/// The default template.
pub const DEFAULT_SAN_TEMPLATE: &str = "chitchat://{cluster_id}/{node_id}";

/// Maximum length of a URI, in bytes: two fully percent-encoded ids of 255 bytes, and ample room
/// for the rest.
const MAX_URI_LEN: usize = 4096;

/// A template for the subject alternative name (SAN) that identifies a node.
///
/// It is a URI or a DNS name, with placeholders for the cluster and the node.
///
/// The default is `chitchat://{cluster_id}/{node_id}`. With SPIFFE, you might use
/// `spiffe://example.org/cluster/{cluster_id}/node/{node_id}`. A placeholder stands for a whole
/// segment between slashes. Ids are percent-encoded once.
///
/// You may omit `{cluster_id}`. The fixed parts must then distinguish your clusters, and
/// certificates of another cluster are rejected because their SAN does not match the template.
///
/// The scheme and a fixed authority (between `//` and the next slash) are compared without regard
/// to case, as in [RFC 3986] and SPIFFE. Everything else is compared exactly after decoding,
/// including ids: `prod` and `Prod` are two clusters. Ids with only lower-case letters, digits,
/// `-`, `.` and `_` work with all tools, and are the only ones that SPIFFE allows.
///
/// ```
/// use chitchat_tls::SanTemplate;
/// let template: SanTemplate = "spiffe://example.org/c/{cluster_id}/n/{node_id}".parse()?;
/// assert_eq!(template.node_san("blue", "node-7"), "spiffe://example.org/c/blue/n/node-7");
/// # Ok::<(), chitchat_tls::TemplateError>(())
/// ```
///
/// # DNS names
///
/// With a template such as `DNS:{node_id}.{cluster_id}.example.org`, a placeholder stands for one
/// label, read in lower case. Exactly one DNS name of a certificate must match, and a wildcard never
/// does. Without `{cluster_id}`, every certificate of a trusted CA under the suffix can join.
///
/// ```
/// let template: chitchat_tls::SanTemplate = "DNS:{node_id}.{cluster_id}.example.org".parse()?;
/// assert_eq!(template.parse_san("DNS:Web-1.prod.example.org")?.node_id, "web-1");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// [RFC 3986]: https://www.rfc-editor.org/rfc/rfc3986#section-6.2.2.1
#[derive(Clone, PartialEq, Eq)]
pub struct SanTemplate {
    /// The original text.
    text: String,
    form: Form,
    /// The authority followed by the segments of the path, or the labels.
    parts: Vec<Part>,
}

/// The type of a SAN.
#[derive(Clone, PartialEq, Eq)]
enum Form {
    /// A URI with this scheme, in lower case.
    Uri(String),
    Dns,
}

impl Form {
    /// Returns the form of a SAN or template, and the text after its scheme or `DNS:` prefix.
    fn of(text: &str) -> Option<(Form, &str)> {
        match dns::strip_prefix(text) {
            Some(name) => Some((Form::Dns, name)),
            None => {
                split(text).map(|(scheme, rest)| (Form::Uri(scheme.to_ascii_lowercase()), rest))
            }
        }
    }

    fn separator(&self) -> char {
        if *self == Form::Dns { '.' } else { '/' }
    }

    fn decode(&self, part: &str, index: usize) -> Result<Vec<u8>, SanError> {
        if *self == Form::Dns { dns::decode(part) } else { decode(part, Place::at(index)) }
    }
}

/// A segment of a URI template, or a label of a DNS template.
#[derive(Clone, PartialEq, Eq)]
enum Part {
    /// The original text, and its decoded form. The authority is in lower case.
    Fixed(String, Vec<u8>),
    Cluster,
    Node,
}

impl Part {
    /// Parses the part at `index` of a template. The whole `template` is only used in errors.
    fn parse(text: &str, index: usize, form: &Form, template: &str) -> Result<Part, TemplateError> {
        match text {
            "{cluster_id}" => Ok(Part::Cluster),
            "{node_id}" => Ok(Part::Node),
            _ if text.contains(['{', '}']) => {
                Err(TemplateError::BadPlace { template: template.into(), part: text.into() })
            }
            _ => {
                let mut decoded = form.decode(text, index).map_err(|error| {
                    TemplateError::BadPart { template: template.into(), part: text.into(), error }
                })?;
                if index == 0 {
                    decoded.make_ascii_lowercase();
                }
                Ok(Part::Fixed(text.to_owned(), decoded))
            }
        }
    }

    fn placeholder(&self) -> Option<&'static str> {
        match self {
            Part::Cluster => Some("{cluster_id}"),
            Part::Node => Some("{node_id}"),
            Part::Fixed(..) => None,
        }
    }
}

debug_is_message!(TemplateError);

/// An error from parsing a [`SanTemplate`].
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TemplateError {
    /// The template is not a URI with a scheme and an authority.
    #[error(
        "the SAN template {template:?} is not a URI; use a form such as {DEFAULT_SAN_TEMPLATE} or \
         DNS:{{node_id}}.{{cluster_id}}.example.org"
    )]
    NotAUri {
        /// The template.
        template: String,
    },
    /// The template has no placeholder for the node.
    #[error("the SAN template {template:?} has no {{node_id}}; every node needs its own name")]
    NoNodeId {
        /// The template.
        template: String,
    },
    /// The template has a placeholder twice.
    #[error("the SAN template {template:?} has {place} twice; remove one of them")]
    Repeated {
        /// The template.
        template: String,
        /// The placeholder.
        place: &'static str,
    },
    /// A segment has an unknown placeholder, or mixes a placeholder with other text.
    #[error(
        "the part {part:?} of the SAN template {template:?} is neither {{cluster_id}}, nor \
         {{node_id}}, nor plain text; give each placeholder its own path segment or DNS label"
    )]
    BadPlace {
        /// The template.
        template: String,
        /// The segment.
        part: String,
    },
    /// A fixed segment is not allowed in a SAN.
    #[error(
        "the segment {part:?} of the SAN template {template:?} is not allowed: {error}; remove it"
    )]
    BadPart {
        /// The template.
        template: String,
        /// The segment.
        part: String,
        /// The reason why it is invalid.
        error: SanError,
    },
}

/// The node that a SAN names.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SanNames {
    /// The cluster; `None` if the template has no `{cluster_id}`.
    pub cluster_id: Option<String>,
    /// The node.
    pub node_id: String,
}

impl SanTemplate {
    /// Returns the default template, which certificates from a shared secret always use.
    pub(crate) fn standard() -> &'static SanTemplate {
        static STANDARD: LazyLock<SanTemplate> = LazyLock::new(SanTemplate::default);
        &STANDARD
    }

    pub(crate) fn is_dns(&self) -> bool {
        self.form == Form::Dns
    }

    /// Returns the first id that cannot be written in this template. URIs can encode any id.
    pub(crate) fn unrepresentable_id<'a>(
        &self,
        cluster_id: &'a str,
        node_id: &'a str,
    ) -> Option<&'a str> {
        if !self.is_dns() {
            return None;
        }

        let cluster_id = self.parts.contains(&Part::Cluster).then_some(cluster_id);
        cluster_id.into_iter().chain([node_id]).find(|id| !dns::is_label(id))
    }

    /// Returns a warning if this template may admit certificates that were issued for other
    /// purposes.
    pub(crate) fn warning(&self) -> Option<String> {
        (self.is_dns() && !self.parts.contains(&Part::Cluster)).then(|| {
            format!(
                "the SAN template {self} has no {{cluster_id}}, so every certificate of a trusted \
                 CA with such a name can join; use a suffix or a CA that only this cluster has"
            )
        })
    }

    /// Returns the percent-encoded SAN of a node.
    ///
    /// The cluster is omitted if the template has no placeholder for it. A DNS name starts with
    /// `DNS:`.
    #[must_use]
    pub fn node_san(&self, cluster_id: &str, node_id: &str) -> String {
        self.fill(cluster_id, &encode(node_id))
    }

    /// Returns a cluster's SAN with `*` for the node, for messages.
    ///
    /// This is unambiguous, because an asterisk in a real id would be percent-encoded.
    pub(crate) fn any_node_san(&self, cluster_id: &str) -> String {
        self.fill(cluster_id, "*")
    }

    fn fill(&self, cluster_id: &str, encoded_node_id: &str) -> String {
        let mut san = match &self.form {
            Form::Uri(scheme) => format!("{scheme}://"),
            Form::Dns => dns::PREFIX.to_owned(),
        };

        for (index, part) in self.parts.iter().enumerate() {
            if index > 0 {
                san.push(self.form.separator());
            }
            match part {
                Part::Fixed(raw, _) => san.push_str(raw),
                Part::Cluster => san.push_str(&encode(cluster_id)),
                Part::Node => san.push_str(encoded_node_id),
            }
        }
        san
    }

    /// Extracts the ids from a URI, or from a DNS name with the prefix `DNS:`.
    ///
    /// # Errors
    ///
    /// Fails if the URI does not match the template, or is malformed.
    pub fn parse_san(&self, uri: &str) -> Result<SanNames, SanError> {
        if uri.len() > MAX_URI_LEN {
            return Err(SanError::TooLong);
        }
        let (form, rest) = Form::of(uri).ok_or(SanError::NotAUri)?;
        if form != self.form {
            return Err(SanError::OtherForm);
        }

        let mut segments = rest.split(form.separator());
        let mut cluster_id = None;
        let mut node_id = None;
        for (index, part) in self.parts.iter().enumerate() {
            let segment = segments.next().ok_or(SanError::OtherForm)?;
            let mut decoded = form.decode(segment, index)?;
            match part {
                Part::Fixed(_, expected) => {
                    // A fixed authority is case-insensitive.
                    if index == 0 {
                        decoded.make_ascii_lowercase();
                    }
                    if decoded != *expected {
                        return Err(SanError::OtherForm);
                    }
                }
                Part::Cluster => cluster_id = Some(check_id(decoded)?),
                Part::Node => node_id = Some(check_id(decoded)?),
            }
        }
        if segments.next().is_some() {
            return Err(SanError::OtherForm);
        }

        // A template always has a placeholder for the node.
        let node_id = node_id.ok_or(SanError::OtherForm)?;
        Ok(SanNames { cluster_id, node_id })
    }

    /// Returns whether a URI has the template's scheme.
    ///
    /// A certificate must have exactly one such SAN, so that its holder cannot choose between
    /// names.
    pub(crate) fn has_scheme_of(&self, uri: &[u8]) -> bool {
        let Form::Uri(scheme) = &self.form else { return false };
        let scheme = scheme.as_bytes();
        uri.len() > scheme.len()
            && uri[..scheme.len()].eq_ignore_ascii_case(scheme)
            && uri[scheme.len()] == b':'
    }
}

/// Returns the SAN of a node with the default template, `chitchat://<cluster_id>/<node_id>`.
///
/// ```
/// assert_eq!(chitchat_tls::node_san("blue", "rack 1/7"), "chitchat://blue/rack%201%2F7");
/// ```
#[must_use]
pub fn node_san(cluster_id: &str, node_id: &str) -> String {
    SanTemplate::default().node_san(cluster_id, node_id)
}

/// Splits off the scheme. The rest starts with the authority.
fn split(uri: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = uri.split_once("://")?;
    let mut letters = scheme.bytes();
    let valid = letters.next().is_some_and(|first| first.is_ascii_alphabetic())
        && letters.all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.'));
    valid.then_some((scheme, rest))
}

impl FromStr for SanTemplate {
    type Err = TemplateError;

    fn from_str(text: &str) -> Result<SanTemplate, TemplateError> {
        let template = || text.to_owned();
        // Leave the other half of a URI for the two ids, which take up to 1,530 bytes encoded.
        if text.len() > MAX_URI_LEN / 2 {
            return Err(TemplateError::NotAUri { template: template() });
        }
        let Some((form, rest)) = Form::of(text) else {
            return Err(TemplateError::NotAUri { template: template() });
        };

        let mut parts = Vec::new();
        for (index, part) in rest.split(form.separator()).enumerate() {
            let part = Part::parse(part, index, &form, text)?;
            if let Some(place) = part.placeholder()
                && parts.contains(&part)
            {
                return Err(TemplateError::Repeated { template: template(), place });
            }
            parts.push(part);
        }

        if !parts.contains(&Part::Node) {
            return Err(TemplateError::NoNodeId { template: template() });
        }
        Ok(SanTemplate { text: template(), form, parts })
    }
}

impl Default for SanTemplate {
    /// `chitchat://{cluster_id}/{node_id}`.
    fn default() -> SanTemplate {
        SanTemplate {
            text: DEFAULT_SAN_TEMPLATE.to_owned(),
            form: Form::Uri("chitchat".to_owned()),
            parts: vec![Part::Cluster, Part::Node],
        }
    }
}

impl fmt::Display for SanTemplate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for SanTemplate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SanTemplate({:?})", self.text)
    }
}
