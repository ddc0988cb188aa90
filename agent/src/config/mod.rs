//! The node's configuration, from a TOML file, environment variables and flags. Later sources
//! override earlier ones.

mod changes;
mod environment;
mod error;
mod file;
mod flags;
pub(crate) mod parse;
pub(crate) mod paths;
mod settings;
mod state_dir;
mod tidy;
mod tls;
mod tuning;

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

use chitchat::protocol::LinkLimits;
use chitchat::quic::{ConnectionConfig, QuicConfig};
use chitchat::udp::PlainUdpConfig;
use chitchat::{ChitchatConfig, ChitchatConfigBuilder};
use tracing_subscriber::filter::Targets;

pub(crate) use changes::Part;
pub(crate) use environment::with_effective_variables;
pub(crate) use error::ConfigError;
pub(crate) use flags::Flags;
use parse::{accepted, address, boolean, choice, id, log_filter, text, without_scheme};
use paths::{default_file, default_socket, expand_home};
pub(crate) use settings::{Given, Origin, SETTINGS, Values};
pub(crate) use state_dir::{OFF, StateDir, in_state_home};
pub(crate) use tls::{SECRET_VARIABLE, TlsFiles};

#[derive(Clone, Debug)]
pub(crate) enum Transport {
    Auto(TlsFiles, QuicConfig),
    Quic(TlsFiles, QuicConfig),
    TcpTls(TlsFiles, ConnectionConfig),
    Tcp(ConnectionConfig),
    Udp(PlainUdpConfig),
}

impl Transport {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Auto(..) => "auto",
            Self::Quic(..) => "quic",
            Self::TcpTls(..) => "tcp-tls",
            Self::Tcp(_) => "tcp",
            Self::Udp(_) => "udp",
        }
    }

    pub(crate) fn link_limits(&self) -> LinkLimits {
        match self {
            Self::Udp(udp) => LinkLimits::new(udp.preferred_message_len, udp.max_message_len),
            Self::Auto(_, QuicConfig { connections, .. })
            | Self::Quic(_, QuicConfig { connections, .. })
            | Self::TcpTls(_, connections)
            | Self::Tcp(connections) => {
                LinkLimits::new(connections.preferred_message_len, connections.max_message_len)
            }
        }
    }

    /// `None` for transports without authentication.
    pub(crate) fn tls(&self) -> Option<&TlsFiles> {
        match self {
            Self::Auto(files, _) | Self::Quic(files, _) | Self::TcpTls(files, _) => Some(files),
            Self::Tcp(_) | Self::Udp(_) => None,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

impl LogFormat {
    fn parse(text: &str) -> Result<LogFormat, String> {
        choice(text, "format", &[("text", LogFormat::Text), ("json", LogFormat::Json)])
    }

    /// Finds the format in a configuration that could not be loaded.
    pub(crate) fn salvage(file: Option<&Path>, flags: &Flags) -> LogFormat {
        let in_flags = flags.0.given("log_format").last().map(|given| given.text.clone());
        let text = in_flags.or_else(|| file::salvage(file.or(default_file())?, "log_format"));
        text.and_then(|text| LogFormat::parse(&text).ok()).unwrap_or(LogFormat::Text)
    }
}

/// What SIGTERM does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnSigterm {
    Leave,
    Stop,
}

#[derive(Clone, Debug)]
pub(crate) struct AdminConfig {
    pub(crate) socket: PathBuf,
    pub(crate) http: Option<SocketAddr>,
    pub(crate) http_hosts: Vec<String>,
    pub(crate) show: Vec<String>,
    pub(crate) ready_min_nodes: usize,
}

/// A valid configuration. Only the certificates have not been checked.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    /// All settings, including defaults.
    pub(crate) values: Values,
    /// What the node starts with. A reload changes `seeds` and `keys` instead.
    pub(crate) node: ChitchatConfig,
    /// What `node` was built from.
    pub(crate) builder: ChitchatConfigBuilder,
    /// About settings that are valid, but probably not meant.
    pub(crate) warnings: Vec<String>,
    pub(crate) seeds: Vec<String>,
    pub(crate) keys: BTreeMap<String, String>,
    pub(crate) transport: Transport,
    pub(crate) admin: AdminConfig,
    pub(crate) state_dir: StateDir,
    pub(crate) on_sigterm: OnSigterm,
    pub(crate) log: Targets,
    pub(crate) log_format: LogFormat,
}

impl Config {
    /// Reads `file` or, without one, the [`default_file`], and overrides it with `flags`.
    pub(crate) fn load(file: Option<&Path>, flags: &Flags) -> Result<Config, ConfigError> {
        let in_file = match file.or(default_file()) {
            Some(path) => file::read(path).map_err(|error| match error {
                ConfigError::Unreadable { reason, .. } if file.is_none() => {
                    ConfigError::DefaultUnreadable(reason)
                }
                other => other,
            })?,
            None => Values::default(),
        };

        let mut values = defaults().overlaid_with(in_file).overlaid_with(flags.0.clone());
        tls::hide_misplaced(&mut values);
        let printed_lists = tidy::printed_lists(&values);
        tidy::normalise(&mut values);

        let mut warnings = [environment::warnings(), tidy::warnings(&values)].concat();
        match Config::check(values).map_err(|error| tidy::blame_list(error, &printed_lists)) {
            Ok(config) => {
                warnings
                    .extend(printed_lists.iter().map(|list| tidy::list_error(list).to_string()));
                Ok(Config { warnings: [warnings, config.warnings].concat(), ..config })
            }
            Err(error) if warnings.is_empty() => Err(error),
            Err(error) => Err(ConfigError::WithWarnings { error: Box::new(error), warnings }),
        }
    }

    fn check(values: Values) -> Result<Config, ConfigError> {
        let builder = ids_and_addresses(&values)?;
        let keys: BTreeMap<String, String> =
            values.keys.iter().map(|(key, given)| (key.clone(), given.text.clone())).collect();
        let builder = tuning::node(&values, builder)?.initial_key_values(keys.clone());
        let node = builder.clone().build().map_err(|error| values.blame(error))?;

        let admin = AdminConfig {
            socket: values.path("admin.socket").unwrap_or_default(),
            http: values.single("admin.http", address)?,
            http_hosts: values.list("admin.http_hosts", text)?,
            show: values.list("admin.show", text)?,
            ready_min_nodes: values.single("ready_min_nodes", parse::count)?.unwrap_or(1),
        };

        let on_sigterm = values
            .single("on_sigterm", |text| {
                choice(text, "action", &[("leave", OnSigterm::Leave), ("stop", OnSigterm::Stop)])
            })?
            .unwrap_or(OnSigterm::Leave);
        let log = values.single("log", log_filter)?.unwrap_or_default();
        let log_format = values.single("log_format", LogFormat::parse)?.unwrap_or(LogFormat::Text);

        // An invalid key or limit is reported before an invalid transport.
        let transport = transport(&values);
        let link = transport.as_ref().map_or(LinkLimits::default(), Transport::link_limits);
        node.protocol().validate_with(link).map_err(|error| match &error {
            chitchat::protocol::ConfigError::InitialKeyValue { key, .. } => ConfigError::BadValue {
                origin: values.keys[key].origin.clone(),
                reason: error.to_string(),
            },
            _ => values.blame(error),
        })?;
        let transport = transport?;
        let warnings = tuning::unused(&values, transport.name());

        Ok(Config {
            seeds: node.seeds().to_vec(),
            state_dir: StateDir::new(&values, &node),
            node,
            builder,
            warnings,
            keys,
            transport,
            admin,
            on_sigterm,
            log,
            log_format,
            values,
        })
    }
}

/// Starts the node's configuration with its validated ids, addresses and seeds.
fn ids_and_addresses(values: &Values) -> Result<ChitchatConfigBuilder, ConfigError> {
    let cluster = values.single("cluster", |text| id(text, "cluster"))?;
    let cluster = cluster.ok_or(ConfigError::NoCluster)?;
    let node = values.single("node", |text| id(text, "node"))?.ok_or(ConfigError::NoHostName)?;

    for name in ["listen", "advertise"] {
        for Given { text, origin } in values.given(name) {
            if let Some(reason) = parse::missing_on_host(name, text) {
                let reason = without_repeated_name(reason, name, origin);
                return Err(ConfigError::NotOnHost { origin: origin.clone(), reason });
            }
        }
    }

    let listen = values.list("listen", |text| {
        let text = without_scheme(text)?;
        accepted(|builder| builder.listen([text]))?;
        Ok(text.to_owned())
    })?;
    let advertise = values.list("advertise", |text| {
        let text = without_scheme(text)?;
        accepted(|builder| builder.advertise([text]))?;
        Ok(text.to_owned())
    })?;
    let seeds = values.list("seeds", parse::seed)?;

    Ok(ChitchatConfig::builder(cluster, node).listen(listen).advertise(advertise).seeds(seeds))
}

fn transport(values: &Values) -> Result<Transport, ConfigError> {
    let name = values.single("transport", |text| {
        choice(
            &text.replace('_', "-"),
            "transport",
            &["quic", "auto", "tcp-tls", "tcp", "udp"].map(|name| (name, name)),
        )
    })?;
    let transport = match name {
        Some("udp") => Transport::Udp(tuning::udp(values)?),
        Some("tcp") => Transport::Tcp(tuning::connections(values)?),
        Some("tcp-tls") => {
            Transport::TcpTls(TlsFiles::new(values, "tcp-tls")?, tuning::connections(values)?)
        }
        Some("auto") => Transport::Auto(TlsFiles::new(values, "auto")?, tuning::quic(values)?),
        _ => Transport::Quic(TlsFiles::new(values, "quic")?, tuning::quic(values)?),
    };

    let is_allowed = transport.tls().is_some() || values.single("insecure", boolean)? == Some(true);
    if is_allowed {
        return Ok(transport);
    }
    let origin = values.given("transport").first().map_or(Origin::Default, |it| it.origin.clone());
    Err(ConfigError::Insecure { origin, transport: transport.name() })
}

/// Removes a setting's name from the start of an error, if its flag or variable already shows it.
fn without_repeated_name(reason: String, name: &str, origin: &Origin) -> String {
    match (origin, reason.strip_prefix(&format!("{name}: "))) {
        (Origin::Flag(_) | Origin::Variable(_), Some(rest)) => rest.to_owned(),
        _ => reason,
    }
}

/// The default settings.
fn defaults() -> Values {
    let mut values = Values::default();
    let given = |text: &str| Given { text: text.to_owned(), origin: Origin::Default };
    for setting in SETTINGS.iter() {
        let texts = match setting.name {
            "node" => vec![given(&rustix::system::uname().nodename().to_string_lossy())],
            "listen" => {
                // Listening on IPv6 would fail on hosts without it.
                let ipv6 = UdpSocket::bind("[::]:0").is_ok().then(|| given("[::]:7280"));
                [given("0.0.0.0:7280")].into_iter().chain(ipv6).collect()
            }
            "admin.socket" => vec![given(&default_socket().to_string_lossy())],
            _ if setting.default.is_empty() => continue,
            _ => vec![given(setting.default)],
        };
        values.settings.insert(setting.name, texts);
    }
    values
}

impl Values {
    fn given(&self, name: &str) -> &[Given] {
        self.settings.get(name).map_or(&[], Vec::as_slice)
    }

    fn list<T>(
        &self,
        name: &'static str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Vec<T>, ConfigError> {
        let parse = |Given { text, origin }: &Given| {
            parse(text).map_err(|reason| ConfigError::BadValue {
                origin: origin.clone(),
                reason: without_repeated_name(reason, name, origin),
            })
        };
        self.given(name).iter().map(parse).collect()
    }

    fn single<T>(
        &self,
        name: &'static str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, ConfigError> {
        Ok(self.list(name, parse)?.pop())
    }

    /// Whether the user has given this setting.
    fn is_set(&self, name: &str) -> bool {
        self.given(name).iter().any(|given| given.origin != Origin::Default)
    }

    /// Overwrites `field` if the setting has a value.
    fn assign<T>(
        &self,
        name: &'static str,
        parse: impl Fn(&str) -> Result<T, String>,
        field: &mut T,
    ) -> Result<(), ConfigError> {
        if let Some(value) = self.single(name, parse)? {
            *field = value;
        }
        Ok(())
    }

    /// Adds the origin to an error of the library, whose message begins with the setting's name.
    fn blame(&self, error: impl ToString) -> ConfigError {
        let reason = error.to_string();
        match self.given(reason.split(' ').next().unwrap_or_default()).first() {
            Some(given) => ConfigError::BadValue { origin: given.origin.clone(), reason },
            None => ConfigError::Node(reason),
        }
    }

    /// Relative paths in a file are relative to its folder.
    pub(crate) fn paths(&self, name: &'static str) -> Vec<PathBuf> {
        let path = |Given { text, origin }: &Given| match origin {
            Origin::File { path, .. } => {
                path.parent().unwrap_or(Path::new("")).join(expand_home(text.as_ref()))
            }
            _ => expand_home(text.as_ref()),
        };
        self.given(name).iter().map(path).collect()
    }

    fn path(&self, name: &'static str) -> Option<PathBuf> {
        self.paths(name).pop()
    }
}
