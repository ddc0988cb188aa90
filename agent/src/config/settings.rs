//! A table of all settings, with their names in the file, the environment and the command line.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::sync::{Arc, LazyLock};

/// A setting and its names.
#[derive(Clone)]
pub(crate) struct Setting {
    /// Its name in the file: `tls.ca` is `ca` in the table `[tls]`. Identifies the setting
    /// everywhere.
    pub(crate) name: &'static str,
    pub(crate) flag: &'static str,
    pub(crate) variable: &'static str,
    /// Placeholder for the value in the help. It also decides how two values are compared.
    pub(crate) value: &'static str,
    pub(crate) takes: Takes,
    /// The default as text. Empty if there is none, or if it depends on the host.
    pub(crate) default: &'static str,
    pub(crate) help: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Takes {
    One,
    Many,
    /// A boolean. The flag without a value means true.
    Switch,
}

/// All settings except the node's own key-values, which are set in the table `[keys]`, with
/// [`KEYS_VARIABLE`] or [`KEY_FLAG`].
pub(crate) static SETTINGS: LazyLock<Vec<Setting>> = LazyLock::new(|| {
    let tuning = TUNING.iter().chain(CONNECTION_TUNING).map(|&(name, value, help)| Setting {
        name,
        flag: name.replace(['.', '_'], "-").leak(),
        variable: format!("CHITCHAT_{}", name.replace('.', "_").to_ascii_uppercase()).leak(),
        value,
        takes: Takes::One,
        default: "",
        help,
    });
    BASIC.iter().cloned().chain(tuning).collect()
});

/// Settings with the library's names and defaults, so that its messages hold for the agent too:
/// name, placeholder and help.
const TUNING: &[(&str, &str, &str)] = &[
    ("phi_threshold", "NUMBER", "Suspicion level (phi) above which a node is marked dead"),
    ("max_interval", "TIME", "Maximum heartbeat interval that the failure detector adapts to"),
    ("shared_silence_grace_period", "TIME", "Maximum extra timeout when many nodes go silent"),
    ("detect_closed_ports", "BOOL", "Detect crashes by their closed port, without a timeout"),
    ("fanout", "COUNT", "Maximum number of peers to gossip with per round"),
    (
        "push_fanout",
        "COUNT",
        "Peers per branch to push to when some nodes are unreachable; 0 disables pushes",
    ),
    ("push_delay", "TIME", "Minimum time between pushes of this node's writes"),
    ("max_push_delay", "TIME", "Maximum time to batch writes in a busy cluster"),
    (
        "push_bytes_per_second",
        "SIZE",
        "Bandwidth budget for pushes; 4MiB declares a fast network (see docs/operating.md)",
    ),
    ("marked_for_deletion_grace_period", "TIME", "How long tombstones are kept"),
    ("seeds_interval", "TIME", "Time between DNS lookups of the seeds"),
    ("reject_future_generations", "BOOL", "Reject nodes whose clock is more than a day ahead"),
    ("limits.max_nodes", "COUNT", "Maximum number of nodes in the cluster"),
    ("limits.max_key_len", "SIZE", "Maximum size of a key"),
    ("limits.max_value_len", "SIZE", "Maximum size of a value"),
    ("limits.max_keys_per_node", "COUNT", "Maximum number of keys per node, including tombstones"),
    ("limits.max_bytes_per_node", "SIZE", "Maximum size of one node's state"),
    ("limits.max_pending_exchanges", "COUNT", "Maximum number of outstanding requests"),
    ("limits.max_early_bytes", "SIZE", "Maximum memory for data that arrives out of order"),
    ("limits.max_train_bytes", "SIZE", "Maximum amount of data to fetch per request"),
    ("limits.max_decompressed_len", "SIZE", "Maximum size of a message after decompression"),
    ("limits.max_removed_nodes", "COUNT", "Maximum number of removed nodes to remember"),
    ("max_message_len", "SIZE", "Maximum size of an outgoing message"),
    ("preferred_message_len", "SIZE", "Target message size; over udp, the MTU minus 48 bytes"),
    ("send_queue_bytes", "SIZE", "Size of the send queue per peer; over udp, per socket"),
    ("receive_queue_bytes", "SIZE", "Size of the receive queue"),
    ("receive_queue_messages", "COUNT", "Maximum number of messages in the receive queue"),
    ("socket_buffer_bytes", "SIZE", "Socket buffer size to request for quic and udp"),
];

/// The same for transports with connections.
pub(super) const CONNECTION_TUNING: &[(&str, &str, &str)] = &[
    ("send_queue_bytes_total", "SIZE", "Combined size of all send queues"),
    ("max_connections", "COUNT", "Maximum number of open connections"),
    ("gossip_connections", "COUNT", "Number of connections used for gossip rounds"),
    ("idle_timeout", "TIME", "Time until an unused connection is closed"),
    ("keep_alive", "TIME", "Keep-alive interval for idle connections behind NAT, or off"),
    ("max_handshakes", "COUNT", "Maximum number of concurrent handshakes"),
    (
        "max_handshakes_per_network",
        "COUNT",
        "Concurrent handshake limit per IPv4 address or IPv6 /64",
    ),
    ("max_unproven_handshakes", "COUNT", "Handshake count above which quic validates addresses"),
];

pub(super) static BASIC: &[Setting] = &[
    Setting {
        name: "cluster",
        flag: "cluster",
        variable: "CHITCHAT_CLUSTER",
        value: "ID",
        takes: Takes::One,
        default: "",
        help: "Cluster id; nodes from other clusters are rejected",
    },
    Setting {
        name: "node",
        flag: "node",
        variable: "CHITCHAT_NODE",
        value: "ID",
        takes: Takes::One,
        default: "",
        help: "This node's id, unique in the cluster [default: the host name]",
    },
    Setting {
        name: "listen",
        flag: "listen",
        variable: "CHITCHAT_LISTEN",
        value: "ADDR",
        takes: Takes::Many,
        default: "",
        help: "Addresses to listen on for other nodes [default: port 7280 on all addresses]",
    },
    Setting {
        name: "advertise",
        flag: "advertise",
        variable: "CHITCHAT_ADVERTISE",
        value: "ADDR",
        takes: Takes::Many,
        default: "",
        help: "Addresses at which other nodes reach this one [default: discovered from peers]",
    },
    Setting {
        name: "seeds",
        flag: "seeds",
        variable: "CHITCHAT_SEEDS",
        value: "HOST:PORT",
        takes: Takes::Many,
        default: "",
        help: "Addresses to contact to join the cluster; all nodes can use the same list",
    },
    Setting {
        name: "state_dir",
        flag: "state-dir",
        variable: "CHITCHAT_STATE_DIR",
        value: "DIR",
        takes: Takes::One,
        default: "",
        help: "Directory that keeps keys set by clients, and recent peers, across restarts; \
               /dev/null keeps nothing [default: only keys, under ~/.local/state/chitchat]",
    },
    Setting {
        name: "ready_min_nodes",
        flag: "ready-min-nodes",
        variable: "CHITCHAT_READY_MIN_NODES",
        value: "COUNT",
        takes: Takes::One,
        default: "1",
        help: "Minimum number of live nodes, including this one, for /ready to succeed",
    },
    Setting {
        name: "transport",
        flag: "transport",
        variable: "CHITCHAT_TRANSPORT",
        value: "NAME",
        takes: Takes::One,
        default: "quic",
        help: "quic, tcp-tls, auto (quic with a fallback to tcp-tls), tcp or udp; must be the same \
               on all nodes, except that auto also works with quic and tcp-tls",
    },
    Setting {
        name: "insecure",
        flag: "insecure",
        variable: "CHITCHAT_INSECURE",
        value: "BOOL",
        takes: Takes::Switch,
        default: "false",
        help: "Allow tcp and udp, which have no authentication",
    },
    Setting {
        name: "gossip_interval",
        flag: "gossip-interval",
        variable: "CHITCHAT_GOSSIP_INTERVAL",
        value: "TIME",
        takes: Takes::One,
        default: "500ms",
        help: "Time between gossip rounds; may differ between nodes by up to a factor of ten",
    },
    Setting {
        name: "dead_node_grace_period",
        flag: "dead-node-grace-period",
        variable: "CHITCHAT_DEAD_NODE_GRACE_PERIOD",
        value: "TIME",
        takes: Takes::One,
        default: "24h",
        help: "Time until a dead node is removed",
    },
    Setting {
        name: "on_sigterm",
        flag: "on-sigterm",
        variable: "CHITCHAT_ON_SIGTERM",
        value: "ACTION",
        takes: Takes::One,
        default: "leave",
        help: "leave: leave the cluster gracefully; stop: exit unannounced, for a restart",
    },
    Setting {
        name: "log",
        flag: "log",
        variable: "CHITCHAT_LOG",
        value: "LEVEL",
        takes: Takes::One,
        default: "info",
        help: "error, warn, info, debug or trace; also per module: info,chitchat=debug",
    },
    Setting {
        name: "log_format",
        flag: "log-format",
        variable: "CHITCHAT_LOG_FORMAT",
        value: "FORMAT",
        takes: Takes::One,
        default: "text",
        help: "text, or json for one object per line",
    },
    Setting {
        name: "secret_file",
        flag: "secret-file",
        variable: "CHITCHAT_SECRET_FILE",
        value: "FILE",
        takes: Takes::One,
        default: "",
        help: "File with a secret from `chitchat secret`, instead of certificates; or put the \
               secret itself in CHITCHAT_SECRET",
    },
    Setting {
        name: "tls.ca",
        flag: "tls-ca",
        variable: "CHITCHAT_TLS_CA",
        value: "FILE",
        takes: Takes::One,
        default: "",
        help: "PEM file with the CAs that issue the nodes' certificates",
    },
    Setting {
        name: "tls.cert",
        flag: "tls-cert",
        variable: "CHITCHAT_TLS_CERT",
        value: "FILE",
        takes: Takes::One,
        default: "",
        help: "PEM file with this node's certificate and any intermediate certificates",
    },
    Setting {
        name: "tls.key",
        flag: "tls-key",
        variable: "CHITCHAT_TLS_KEY",
        value: "FILE",
        takes: Takes::One,
        default: "",
        help: "PEM file with this node's private key",
    },
    Setting {
        name: "tls.crls",
        flag: "tls-crls",
        variable: "CHITCHAT_TLS_CRLS",
        value: "FILE",
        takes: Takes::Many,
        default: "",
        help: "Certificate revocation lists",
    },
    Setting {
        name: "tls.crl_required",
        flag: "tls-crl-required",
        variable: "CHITCHAT_TLS_CRL_REQUIRED",
        value: "BOOL",
        takes: Takes::Switch,
        default: "false",
        help: "Reject certificates whose issuer has no revocation list",
    },
    Setting {
        name: "tls.san_template",
        flag: "tls-san-template",
        variable: "CHITCHAT_TLS_SAN_TEMPLATE",
        value: "URI",
        takes: Takes::One,
        default: "chitchat://{cluster_id}/{node_id}",
        help: "Node name format in certificates, such as DNS:{node_id}.{cluster_id}.example.org",
    },
    Setting {
        name: "admin.socket",
        flag: "admin-socket",
        variable: "CHITCHAT_ADMIN_SOCKET",
        value: "PATH",
        takes: Takes::One,
        default: "",
        help: "Unix socket for commands; gives its owner full control, and its group too if the \
               directory is setgid, or is in /run and closed to others",
    },
    Setting {
        name: "admin.http",
        flag: "admin-http",
        variable: "CHITCHAT_ADMIN_HTTP",
        value: "ADDR",
        takes: Takes::One,
        default: "",
        help: "Address on which to serve the live page, metrics and the read-only API",
    },
    Setting {
        name: "admin.http_hosts",
        flag: "admin-http-hosts",
        variable: "CHITCHAT_ADMIN_HTTP_HOSTS",
        value: "NAME",
        takes: Takes::Many,
        default: "",
        help: "Allowed host names besides localhost and IP addresses; accepts *.SUFFIX",
    },
    Setting {
        name: "admin.show",
        flag: "admin-show",
        variable: "CHITCHAT_ADMIN_SHOW",
        value: "KEY",
        takes: Takes::Many,
        default: "",
        help: "Keys whose values are visible over HTTP",
    },
];

pub(crate) const KEYS_TABLE: &str = "keys";
pub(crate) const KEYS_VARIABLE: &str = "CHITCHAT_KEYS";
pub(crate) const KEY_FLAG: &str = "key";

/// The known name that was probably meant.
pub(super) fn most_similar<'a>(
    name: &str,
    known: impl Iterator<Item = &'a str>,
) -> Option<&'a str> {
    /// Least similarity of a suggestion (Jaro, 0 to 1).
    const SIMILAR: f64 = 0.75;
    let scored =
        known.filter(|known| *known != name).map(|known| (strsim::jaro(known, name), known));
    let (similarity, best) = scored.max_by(|one, other| one.0.total_cmp(&other.0))?;
    (similarity > SIMILAR).then_some(best)
}

/// Where a value comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Default,
    File { path: Arc<Path>, line: usize },
    Variable(&'static str),
    Flag(&'static str),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
            Self::Variable(name) => f.write_str(name),
            Self::Flag(name) => write!(f, "--{name}"),
        }
    }
}

/// A value as text, and its origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Given {
    pub(crate) text: String,
    pub(crate) origin: Origin,
}

/// The values from one source, or from several combined.
#[derive(Clone, Debug, Default)]
pub(crate) struct Values {
    /// By the name of the setting. An empty list means that the setting is cleared.
    pub(crate) settings: BTreeMap<&'static str, Vec<Given>>,
    /// The lists that the file gives as a single value instead of an array.
    pub(crate) without_array: BTreeSet<&'static str>,
    /// The node's own key-values.
    pub(crate) keys: BTreeMap<String, Given>,
}

impl Values {
    /// Overrides these values with those of `later`.
    pub(crate) fn overlaid_with(mut self, later: Values) -> Values {
        self.settings.extend(later.settings);
        self.without_array.extend(later.without_array);
        self.keys.extend(later.keys);
        self
    }
}
