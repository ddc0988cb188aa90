//! The node's configuration, from a TOML file, environment variables and flags. Later sources
//! override earlier ones.

mod error;
mod file;
mod flags;
mod settings;
mod tls;

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use chitchat::protocol::LinkLimits;
use chitchat::{ChitchatConfig, ChitchatConfigBuilder};
use tracing_subscriber::filter::{LevelFilter, Targets};

pub(crate) use error::ConfigError;
pub(crate) use flags::Flags;
pub(crate) use settings::{Given, Origin, SETTINGS, Values};
pub(crate) use tls::{SECRET_VARIABLE, TlsFiles};

/// Read if no other file is given.
pub(crate) const DEFAULT_FILE: &str = "/etc/chitchat/chitchat.toml";

/// The path of [`DEFAULT_FILE`]; `None` if it does not exist.
///
/// If this user may not look, it counts as existing, so that reading it explains the problem.
pub(crate) fn default_file() -> Option<&'static Path> {
    let file = Path::new(DEFAULT_FILE);
    file.try_exists().unwrap_or(true).then_some(file)
}

#[derive(Clone, Debug)]
pub(crate) enum Transport {
    Quic(TlsFiles),
    TcpTls(TlsFiles),
    Tcp,
    Udp,
}

impl Transport {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Quic(_) => "quic",
            Self::TcpTls(_) => "tcp-tls",
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }

    /// `None` for transports without authentication.
    pub(crate) fn tls(&self) -> Option<&TlsFiles> {
        match self {
            Self::Quic(files) | Self::TcpTls(files) => Some(files),
            Self::Tcp | Self::Udp => None,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum LogFormat {
    Text,
    Json,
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
}

/// A valid configuration. Only the certificates have not been checked.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    /// All settings, including defaults.
    pub(crate) values: Values,
    pub(crate) node: ChitchatConfig,
    pub(crate) keys: BTreeMap<String, String>,
    pub(crate) transport: Transport,
    pub(crate) admin: AdminConfig,
    pub(crate) on_sigterm: OnSigterm,
    pub(crate) log: Targets,
    pub(crate) log_format: LogFormat,
}

impl Config {
    /// Reads `file` or, without one, the [`default_file`], and overrides it with `flags`.
    pub(crate) fn load(file: Option<&Path>, flags: &Flags) -> Result<Config, ConfigError> {
        let in_file = match file.or(default_file()) {
            Some(file) => file::read(file)?,
            None => Values::default(),
        };
        Config::check(defaults().overlaid_with(in_file).overlaid_with(flags.0.clone()))
    }

    fn check(values: Values) -> Result<Config, ConfigError> {
        let cluster = values.single("cluster", |text| id(text, "cluster"))?;
        let cluster = cluster.ok_or(ConfigError::NoCluster)?;
        let node =
            values.single("node", |text| id(text, "node"))?.ok_or(ConfigError::NoHostName)?;
        let listen = values.list("listen", |text| {
            accepted(|builder| builder.listen([text]))?;
            Ok(text.to_owned())
        })?;
        let advertise = values.list("advertise", |text| {
            accepted(|builder| builder.advertise([text]))?;
            Ok(text.to_owned())
        })?;
        let seeds = values.list("seeds", |text| {
            accepted(|builder| builder.seeds([text]))?;
            Ok(text.to_owned())
        })?;
        let mut builder =
            ChitchatConfig::builder(cluster, node).listen(listen).advertise(advertise).seeds(seeds);
        let interval = values.single("gossip_interval", |text| {
            let interval = duration(text)?;
            accepted(|builder| builder.gossip_interval(interval))?;
            Ok(interval)
        })?;
        let with_interval = |builder: ChitchatConfigBuilder| match interval {
            Some(interval) => builder.gossip_interval(interval),
            None => builder,
        };
        builder = with_interval(builder);
        // The library's default and minimum follow the gossip interval.
        let given = values.given("dead_node_grace_period");
        if given.iter().any(|given| given.origin != Origin::Default) {
            let checked = values.single("dead_node_grace_period", |text| {
                let period = duration(text)?;
                accepted(|builder| with_interval(builder).dead_node_grace_period(period))?;
                Ok(period)
            })?;
            if let Some(period) = checked {
                builder = builder.dead_node_grace_period(period);
            }
        }
        let mut keys = BTreeMap::new();
        for (key, Given { text, origin }) in &values.keys {
            let checked = accepted(|builder| builder.initial_key_values([(&**key, &**text)]));
            checked.map_err(|reason| ConfigError::BadValue { origin: origin.clone(), reason })?;
            keys.insert(key.clone(), text.clone());
        }
        let node = builder.initial_key_values(keys.clone()).build()?;

        let admin = AdminConfig {
            socket: values.path("admin.socket").unwrap_or_default(),
            http: values.single("admin.http", address)?,
            http_hosts: values.list("admin.http_hosts", text)?,
            show: values.list("admin.show", text)?,
        };
        let on_sigterm = values.single("on_sigterm", on_sigterm)?.unwrap_or(OnSigterm::Leave);
        let log = values.single("log", log_filter)?.unwrap_or_default();
        let log_format = values
            .single("log_format", |text| {
                choice(text, "format", &[("text", LogFormat::Text), ("json", LogFormat::Json)])
            })?
            .unwrap_or(LogFormat::Text);
        let transport = transport(&values)?;
        Ok(Config { node, keys, transport, admin, on_sigterm, log, log_format, values })
    }
}

fn transport(values: &Values) -> Result<Transport, ConfigError> {
    let name = values.single("transport", |text| {
        let named = ["quic", "tcp-tls", "tcp", "udp"].into_iter().find(|name| *name == text);
        named.ok_or(format!("unknown transport {text:?}; use quic, tcp-tls, tcp or udp"))
    })?;
    let transport = match name {
        Some("udp") => Transport::Udp,
        Some("tcp") => Transport::Tcp,
        Some("tcp-tls") => Transport::TcpTls(TlsFiles::new(values, "tcp-tls")?),
        _ => Transport::Quic(TlsFiles::new(values, "quic")?),
    };
    let is_allowed = transport.tls().is_some() || values.single("insecure", boolean)? == Some(true);
    if is_allowed {
        return Ok(transport);
    }
    let origin = values.given("transport").first().map_or(Origin::Default, |it| it.origin.clone());
    Err(ConfigError::Insecure { origin, transport: transport.name() })
}

/// The default settings.
fn defaults() -> Values {
    let mut values = Values::default();
    let given = |text: &str| Given { text: text.to_owned(), origin: Origin::Default };
    for setting in SETTINGS {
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

/// The socket of the system's agent if there is one, otherwise that of the user.
pub(crate) fn default_socket() -> PathBuf {
    let service = Path::new("/run/chitchat");
    let folder = match std::env::var_os("XDG_RUNTIME_DIR") {
        Some(folder) if !service.exists() => PathBuf::from(folder).join("chitchat"),
        _ => service.to_owned(),
    };
    folder.join("admin.sock")
}

impl Values {
    fn given(&self, name: &'static str) -> &[Given] {
        self.settings.get(name).map_or(&[], Vec::as_slice)
    }

    fn list<T>(
        &self,
        name: &'static str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Vec<T>, ConfigError> {
        let parse = |Given { text, origin }: &Given| {
            let bad = |reason| ConfigError::BadValue { origin: origin.clone(), reason };
            parse(text).map_err(bad)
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

    /// Relative paths in a file are relative to its folder.
    fn paths(&self, name: &'static str) -> Vec<PathBuf> {
        let path = |Given { text, origin }: &Given| match origin {
            Origin::File { path, .. } => path.parent().unwrap_or(Path::new("")).join(text),
            _ => PathBuf::from(text),
        };
        self.given(name).iter().map(path).collect()
    }

    fn path(&self, name: &'static str) -> Option<PathBuf> {
        self.paths(name).pop()
    }
}

/// Validates a single setting with the library, so that the error can name its origin.
fn accepted(
    apply: impl FnOnce(ChitchatConfigBuilder) -> ChitchatConfigBuilder,
) -> Result<(), String> {
    let valid = ChitchatConfig::builder("cluster", "node").listen(["0.0.0.0:0"]);
    let config = apply(valid).build().map_err(|error| error.to_string())?;
    // Also validates key-values, which the transport limits.
    config.protocol().validate_with(LinkLimits::default()).map_err(|error| error.to_string())
}

fn id(text: &str, which: &str) -> Result<String, String> {
    let (cluster, node) = if which == "cluster" { (text, "node") } else { ("cluster", text) };
    let config = ChitchatConfig::builder(cluster, node).listen(["0.0.0.0:0"]).build();
    config.map(|_| text.to_owned()).map_err(|error| error.to_string())
}

fn text(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}

fn address(text: &str) -> Result<SocketAddr, String> {
    text.parse()
        .map_err(|_| format!("{text:?} is not an IP address with a port, such as 127.0.0.1:7281"))
}

fn boolean(text: &str) -> Result<bool, String> {
    text.parse().map_err(|_| format!("{text:?} is not a boolean; use true or false"))
}

pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(text)
        .map_err(|_| format!("{text:?} is not a duration, such as 500ms, 30s or 24h"))
}

fn choice<T: Copy>(text: &str, kind: &str, choices: &[(&str, T)]) -> Result<T, String> {
    let chosen = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(text.trim()));
    chosen.map(|(_, value)| *value).ok_or_else(|| {
        let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
        format!("unknown {kind} {text:?}; use {}", names.join(" or "))
    })
}

fn on_sigterm(text: &str) -> Result<OnSigterm, String> {
    match text {
        "leave" => Ok(OnSigterm::Leave),
        "stop" => Ok(OnSigterm::Stop),
        _ => Err(format!("unknown action {text:?}; use leave or stop")),
    }
}

fn log_filter(text: &str) -> Result<Targets, String> {
    // The filter would take a single unknown word for the name of a module.
    let levels = text.split(',').filter(|part| !part.contains('='));
    let wrong = levels.map(str::trim).find(|level| level.parse::<LevelFilter>().is_err());
    match (wrong, text.parse()) {
        (None, Ok(filter)) => Ok(filter),
        _ => {
            Err(format!("{text:?} is not a log level; use error, warn, info, debug, trace or off"))
        }
    }
}
