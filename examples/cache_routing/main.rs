//! Cache nodes that publish a serde struct and a Bloom filter, and a router that uses both.
//!
//! ```text
//! cargo run --example cache_routing
//! ```
//!
//! The router picks a cache that probably has the requested path, and otherwise spreads paths by
//! the caches' weights. All nodes run in one process and gossip over QUIC. The example shows a
//! rolling upgrade that adds a field, a small change to a large filter, a value that cannot be
//! decoded, and a node that fails.

#![allow(clippy::print_stdout, reason = "the example prints its result")]

mod bloom;
mod filter;

use std::net::SocketAddr;

use chitchat::{ChitchatConfig, ChitchatHandle, LiveValues, quic::QuicTransport, tls::TlsConfig};
use serde::{Deserialize, Serialize};

use bloom::Bloom;
use filter::Filters;

type Error = Box<dyn std::error::Error>;
type Descriptors = LiveValues<Descriptor, serde_json::Error>;

const DESCRIPTOR: &str = "descriptor";

/// What a cache publishes about itself.
#[derive(Serialize, Deserialize)]
struct Descriptor {
    endpoint: String,
    /// The cache's relative share of new paths. This field was added in the second release.
    #[serde(default = "default_weight")]
    weight: u32,
}

fn default_weight() -> u32 {
    1
}

/// The descriptor of the first release.
#[derive(Serialize, Deserialize)]
struct OldDescriptor {
    endpoint: String,
}

/// Chooses the cache for a request. This decodes nothing, and takes no lock.
fn route<'a>(path: &str, caches: &'a Descriptors, filters: &Filters) -> Option<&'a Descriptor> {
    let probable_hit =
        caches.iter().find(|cache| filter::may_store(filters, &cache.owner.node_id, path));
    if let Some(cache) = probable_hit {
        return Some(cache.value);
    }

    let weighted = caches.iter().map(|cache| (cache, cache.value.weight));
    let (cache, _weight) = chitchat::rank(path, weighted).next()?;
    Some(cache.value)
}

fn print_routes(caches: &Descriptors, filters: &Filters) {
    for path in ["/a.png", "/b.png", "/c.png", "/new.png"] {
        match route(path, caches, filters) {
            Some(cache) => println!("  {path} -> {} (weight {})", cache.endpoint, cache.weight),
            None => println!("  {path} has no cache"),
        }
    }
}

async fn start(name: &str, seeds: &[SocketAddr], tls: &TlsConfig) -> Result<ChitchatHandle, Error> {
    let config = ChitchatConfig::builder("caches", name).listen(["127.0.0.1:0"]).seeds(seeds);
    Ok(chitchat::spawn(config.build()?, QuicTransport::new(tls.clone())).await?)
}

/// The paths that a cache stores at its start.
fn paths_of(cache: &str) -> Vec<String> {
    let thumbnails = (0..2_000).map(|number| format!("/{cache}/{number}.png"));
    thumbnails.chain([format!("/{cache}.png")]).collect()
}

/// Publishes a cache. Writes arrive in order, so a router that has the descriptor has the filter.
fn publish(
    node: &ChitchatHandle,
    descriptor: &impl Serialize,
    paths: &[String],
) -> Result<(), Error> {
    filter::publish(node, paths)?;
    node.set(DESCRIPTOR, serde_json::to_string(descriptor)?)?;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let tls = TlsConfig::from_secret(chitchat::tls::generate_secret()?)?;
    let router = start("router", &[], &tls).await?;
    let a = start("a", router.local_addrs(), &tls).await?;
    let b = start("b", router.local_addrs(), &tls).await?;
    let c = start("c", router.local_addrs(), &tls).await?;

    let mut caches = router.watch_key(DESCRIPTOR, |text| serde_json::from_str::<Descriptor>(text));
    let mut filters = router.watch_prefix(filter::PREFIX, Bloom::decode);

    println!("During a rolling upgrade, cache a does not publish a weight yet:");
    publish(&a, &OldDescriptor { endpoint: "a.example.org:80".into() }, &paths_of("a"))?;
    publish(&b, &Descriptor { endpoint: "b.example.org:80".into(), weight: 2 }, &paths_of("b"))?;
    publish(&c, &Descriptor { endpoint: "c.example.org:80".into(), weight: 4 }, &paths_of("c"))?;
    let view = caches.wait_for(|caches| caches.len() == 3).await?;
    print_routes(&view, &filters.current());

    // The old release can read the new descriptors too, because serde ignores unknown fields.
    let mut old = a.watch_key(DESCRIPTOR, |text| serde_json::from_str::<OldDescriptor>(text));
    let old_view = old.wait_for(|caches| caches.len() == 3).await?;
    println!("  cache a reads all {} descriptors", old_view.len());

    println!("\nCache a stores one more path:");
    let mut paths = paths_of("a");
    paths.push("/new.png".into());
    let changed = filter::publish(&a, &paths)?;
    let updated = filters.wait_for(|filters| filter::may_store(filters, "a", "/new.png")).await?;
    let parts = updated.iter().filter(|part| part.owner.node_id == "a").count();
    println!("  it has sent {changed} of the {parts} keys of its filter again");
    print_routes(&view, &updated);

    println!("\nCache b publishes an invalid descriptor, which hides only that cache:");
    b.set(DESCRIPTOR, r#"{"address": "b.example.org:80"}"#)?;
    let view = caches.wait_for(|caches| caches.errors().count() == 1).await?;
    for error in view.errors() {
        println!("  cannot decode the {} of {}: {}", error.key, error.owner.node_id, error.value);
    }
    print_routes(&view, &filters.current());

    println!("\nCache c fails, and its values disappear once that is detected:");
    c.abort().await; // like a crash
    let view = caches.wait_for(|caches| caches.get("c", DESCRIPTOR).is_none()).await?;
    print_routes(&view, &filters.current());
    Ok(())
}
