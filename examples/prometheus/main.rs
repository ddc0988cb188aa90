//! A service that Prometheus scrapes, with the metrics of its nodes.
//!
//! ```text
//! cargo run --example prometheus -- 127.0.0.1:9464    # serves /metrics until Ctrl-C
//! cargo run --example prometheus                      # scrapes itself once, and exits
//! ```
//!
//! `docs/prometheus.md` explains the metrics and has alert rules for them.

#![allow(clippy::print_stdout, reason = "the example prints its results")]

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use chitchat::metrics::{ALL, Metric};
use chitchat::quic::QuicTransport;
use chitchat::tls::ClusterCa;
use chitchat::{ChitchatConfig, ChitchatHandle};
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

type Failure = Box<dyn std::error::Error>;

const CLUSTER_ID: &str = "prometheus";
/// Timeout. Nothing takes this long, even on a busy machine.
const PATIENCE: Duration = Duration::from_mins(1);

#[tokio::main]
async fn main() -> Result<(), Failure> {
    // This is all that a service has to do. Every node of the process reports to the recorder.
    let recorder = PrometheusBuilder::new().install_recorder()?;
    let app = Router::new().route("/metrics", get(async move || recorder.render()));
    let address = std::env::args().nth(1);
    let listener = TcpListener::bind(address.as_deref().unwrap_or("127.0.0.1:0")).await?;
    let listen = listener.local_addr()?;
    tokio::spawn(async { axum::serve(listener, app).await });

    let ca = ClusterCa::generate(CLUSTER_ID)?;
    let seed = node(&ca, "node-0", None).await?;
    let _second = node(&ca, "node-1", Some(&seed)).await?;
    // Rejected, because its certificate is from another CA. This gives values to all metrics.
    let _stranger = node(&ClusterCa::generate(CLUSTER_ID)?, "stranger", Some(&seed)).await?;

    if address.is_some() {
        println!("http://{listen}/metrics");
        std::future::pending::<()>().await;
    }
    let mut missing = Vec::new();
    let complete = async {
        loop {
            let page = scrape(listen).await?;
            missing = ALL.iter().filter(|metric| !is_complete(&page, metric)).collect();
            if missing.is_empty() {
                return Ok::<_, Failure>(());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    match tokio::time::timeout(PATIENCE, complete).await {
        Ok(scraped) => scraped?,
        Err(_) => return Err(format!("without a value or a description: {missing:#?}").into()),
    }
    println!("scraped {} metrics, all with a value and a description", ALL.len());
    Ok(())
}

async fn node(
    ca: &ClusterCa,
    node_id: &str,
    seed: Option<&ChitchatHandle>,
) -> Result<ChitchatHandle, Failure> {
    let config = ChitchatConfig::builder(CLUSTER_ID, node_id)
        .listen(["127.0.0.1:0"])
        .seeds(seed.map(|seed| seed.local_addrs()[0]))
        .gossip_interval(Duration::from_millis(100))
        .build()?;
    Ok(chitchat::spawn(config, QuicTransport::new(ca.issue(node_id)?.tls_config()?)).await?)
}

/// What a Prometheus server does every few seconds.
async fn scrape(address: SocketAddr) -> Result<String, Failure> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let (head, page) = response.split_once("\r\n\r\n").ok_or("no HTTP response")?;
    if head.contains(" 200 ") { Ok(page.to_owned()) } else { Err(head.into()) }
}

/// Whether the page has a description of the metric, and at least one value.
fn is_complete(page: &str, metric: &Metric) -> bool {
    let help = format!("# HELP {} {}", metric.name, metric.description);
    let value = format!("{}{{", metric.name);
    page.lines().any(|line| line == help) && page.lines().any(|line| line.starts_with(&value))
}
