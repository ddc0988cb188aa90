//! Metrics, as exported to Prometheus.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chitchat::metrics::{
    ALL, CERTIFICATE_EXPIRY, CERTIFICATE_START, CRL_NEXT_UPDATE, GOSSIP_ROUNDS,
    IDENTITIES_REJECTED, MESSAGES, Metric, MetricKind, NODES, SEND_ERRORS, STREAM_FAILURES,
    STREAMS, STREAMS_OPENED, TRANSPORT_FAILURES,
};
use chitchat::transport::memory::MemoryNetwork;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};

use crate::common::{live, soon, spawn_at, until, virtual_node};

/// The response to a scrape.
struct Page(String);

impl Page {
    fn descriptions(&self) -> BTreeMap<&str, &str> {
        let lines = self.0.lines().filter_map(|line| line.strip_prefix("# HELP "));
        lines.map(|line| line.split_once(' ').unwrap_or((line, ""))).collect()
    }

    /// The name, labels and value of each series.
    fn series(&self) -> impl Iterator<Item = (&str, Vec<(&str, &str)>, f64)> {
        self.0.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| {
            let (series, value) = line.rsplit_once(' ').unwrap();
            let (name, labels) = series.trim_end_matches('}').split_once('{').unwrap();
            let labels = labels.split(',').map(|label| label.split_once('=').unwrap());
            let labels = labels.map(|(key, value)| (key, value.trim_matches('"')));
            (name, labels.collect(), value.parse().unwrap())
        })
    }

    /// The value of a node's metric. `label` is empty if the metric has none.
    fn get(&self, metric: Metric, node_id: &str, label: &str) -> f64 {
        let mut wanted = vec![("cluster_id", "test"), ("node_id", node_id)];
        wanted.extend(metric.label.map(|key| (key, label)));
        let found = self.series().find(|(name, labels, _)| {
            *name == metric.name && wanted.iter().all(|it| labels.contains(it))
        });
        found.unwrap_or_else(|| panic!("no {} {wanted:?} in\n{}", metric.name, self.0)).2
    }
}

/// Runs a future in virtual time with this recorder.
fn observed<F: Future>(
    builder: PrometheusBuilder,
    run: impl FnOnce(PrometheusHandle) -> F,
) -> F::Output {
    let recorder = builder.build_recorder();
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    metrics::with_local_recorder(&recorder, || runtime.unwrap().block_on(run(recorder.handle())))
}

/// Two nodes that have known each other for a while.
fn page_of_two_nodes(builder: PrometheusBuilder) -> Page {
    observed(builder, async |prometheus| {
        let network = MemoryNetwork::new(1);
        let a = spawn_at(&network, "10.0.0.1", virtual_node("a")).await;
        let b = virtual_node("b").seeds(["10.0.0.1:7280"]);
        let _b = spawn_at(&network, "10.0.0.2", b).await;
        until(&a, "b lives", |now| live(now) == 2).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        let (page, stats) = (Page(prometheus.render()), a.stats());
        assert_eq!(page.get(NODES, "a", "alive"), 2.0);
        let rounds = page.get(GOSSIP_ROUNDS, "a", "");
        assert!(rounds >= 8.0 && rounds <= stats.protocol.rounds as f64, "{rounds}");
        let sent = page.get(MESSAGES, "a", "sent");
        assert!(sent > 0.0 && sent <= stats.protocol.messages_sent as f64, "{sent}");
        assert_eq!(page.get(SEND_ERRORS, "a", "queue_full"), 0.0);
        page
    })
}

#[test]
fn prometheus_gets_a_description_and_a_value_of_every_metric() {
    let page = page_of_two_nodes(PrometheusBuilder::new());
    let described: BTreeMap<&str, &str> =
        ALL.iter().map(|metric| (metric.name, metric.description)).collect();
    // These only exist with certificates, or after errors.
    let absent = [
        CERTIFICATE_EXPIRY,
        CERTIFICATE_START,
        CRL_NEXT_UPDATE,
        IDENTITIES_REJECTED,
        TRANSPORT_FAILURES,
    ];
    let absent = BTreeSet::from(absent.map(|metric| metric.name));
    let with_value: BTreeSet<&str> = page.series().map(|(name, ..)| name).collect();
    let names: BTreeSet<&str> = described.keys().copied().collect();
    assert_eq!(with_value, &names - &absent);
    for (name, description) in page.descriptions() {
        assert_eq!(described.get(name), Some(&description), "{name}");
    }
    assert_eq!(page.descriptions().len(), with_value.len());
}

#[test]
fn names_and_labels_are_as_prometheus_recommends_and_labels_stand_in_the_description() {
    let page = page_of_two_nodes(PrometheusBuilder::new());
    let corrected = page_of_two_nodes(PrometheusBuilder::new().with_recommended_naming(true));
    assert_eq!(corrected.descriptions(), page.descriptions(), "the exporter changes no name");
    for (name, labels, _) in page.series() {
        let metric = ALL.iter().find(|metric| metric.name == name).unwrap();
        assert_eq!(name.ends_with("_total"), metric.kind == MetricKind::Counter, "{name}");
        let own = labels.iter().find(|(key, _)| !["cluster_id", "node_id"].contains(key));
        assert_eq!(own.map(|(key, _)| *key), metric.label, "{name}");
        let Some((_, value)) = own else { continue };
        assert!(value.chars().all(|it| it.is_ascii_lowercase() || it == '_'), "{name}: {value}");
        let is_word = |it: char| !(it.is_alphanumeric() || it == '_');
        assert!(metric.description.split(is_word).any(|word| word == *value), "{name}: {value}");
    }
}

#[test]
fn counters_continue_when_a_node_restarts_in_the_same_process() {
    observed(PrometheusBuilder::new(), async |prometheus| {
        let network = MemoryNetwork::new(1);
        let mut rounds = 0.0;
        for _ in 0..2 {
            let node = spawn_at(&network, "10.0.0.1", virtual_node("a")).await;
            tokio::time::sleep(Duration::from_mins(1)).await;
            node.shutdown().await.unwrap();
            let before = std::mem::replace(
                &mut rounds,
                Page(prometheus.render()).get(GOSSIP_ROUNDS, "a", ""),
            );
            assert!(rounds >= before + 100.0, "{before}, then {rounds}");
        }
    });
}

#[test]
fn streams_and_their_failures_are_counted() {
    observed(PrometheusBuilder::new(), async |prometheus| {
        let config = virtual_node("a").listen(["10.0.0.1:7280"]).build().unwrap();
        let transport = MemoryNetwork::new(1).transport().with_connections();
        let node = chitchat::spawn(config, transport).await.unwrap();
        let _listener = node.listen("api").unwrap();
        let _stream = node.connect("a", "api").await.unwrap();
        node.connect("b", "api").await.unwrap_err();

        tokio::time::sleep(Duration::from_secs(2)).await;
        let page = Page(prometheus.render());
        assert_eq!(page.get(STREAMS, "a", ""), 2.0);
        assert_eq!(page.get(STREAMS_OPENED, "a", ""), 2.0);
        assert_eq!(page.get(STREAM_FAILURES, "a", "unknown_node"), 1.0);
    });
}

#[test]
fn a_silenced_duplicate_is_counted_as_one() {
    observed(PrometheusBuilder::new(), async |prometheus| {
        let network = MemoryNetwork::new(1);
        let _seed = spawn_at(&network, "10.0.0.1", virtual_node("seed")).await;
        let node = || virtual_node("node").seeds(["10.0.0.1:7280"]);
        let first = spawn_at(&network, "10.0.0.2", node()).await;
        until(&first, "it has joined", |now| live(now) == 2).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        let duplicates = || Page(prometheus.render()).get(NODES, "node", "duplicate");
        assert_eq!(duplicates(), 0.0);
        let _second = spawn_at(&network, "10.0.0.3", node().random_seed(2)).await;
        // Both processes use the same recorder and node id in turn.
        soon("the first one is counted as a duplicate", async {
            while duplicates() != 1.0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
        .await;
    });
}
