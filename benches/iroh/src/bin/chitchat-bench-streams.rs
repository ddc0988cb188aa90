//! The benchmark `streams`, with iroh's streams as further subjects. iroh has its default settings,
//! but no relay and no discovery service. See benches/README.md.

#[allow(dead_code, reason = "this program does not count traffic")]
#[path = "../../../src/delay_line.rs"]
mod delay_line;
#[path = "../../../src/streams/mod.rs"]
mod streams;

use anyhow::Context as _;
use iroh::endpoint::{Connection, RecvStream, SendStream, presets};
use iroh::{Endpoint, EndpointAddr, RelayMode};
use tokio::io::{Join, join};

use streams::server::Server;
use streams::subjects::{Calls, Subject};

const USAGE: &str = "usage: [SCALE [LINK [CASE [SUBJECT]]]]";
const ALPN: &[u8] = b"bench";

fn main() -> anyhow::Result<()> {
    let mut words = std::env::args().skip(1);
    let scale = words.next().map_or(Ok(1.0), |word| word.parse()).context(USAGE)?;
    streams::run(scale, &words.collect::<Vec<_>>(), subjects)
}

async fn subjects() -> anyhow::Result<Vec<Subject>> {
    let server = Server::default();
    let (client, addr) = start_pair(server.clone()).await?;
    let with_own_connections = Subject::new("iroh", Calls::OverHttp2, &server, move || {
        let (client, addr) = (client.clone(), addr.clone());
        async move { open(&client.connect(addr, ALPN).await?).await }
    });

    let server = Server::default();
    let (client, addr) = start_pair(server.clone()).await?;
    let connection = client.connect(addr, ALPN).await?;
    let name = "iroh, stream per call";
    let multiplexed = Subject::new(name, Calls::StreamPerCall, &server, move || {
        let _keeps_running = &client;
        let connection = connection.clone();
        async move { open(&connection).await }
    });
    Ok(vec![with_own_connections, multiplexed])
}

async fn open(connection: &Connection) -> anyhow::Result<Join<RecvStream, SendStream>> {
    let (send, receive) = connection.open_bi().await?;
    Ok(join(receive, send))
}

/// Starts a server, and returns a client with the server's address.
async fn start_pair(server: Server) -> anyhow::Result<(Endpoint, EndpointAddr)> {
    let endpoint = bind().await?;
    let addr = EndpointAddr::new(endpoint.id()).with_ip_addr(endpoint.bound_sockets()[0]);
    tokio::spawn(async move {
        while let Some(incoming) = endpoint.accept().await {
            let server = server.clone();
            tokio::spawn(async move {
                let connection = incoming.await?;
                while let Ok((send, receive)) = connection.accept_bi().await {
                    server.serve(join(receive, send));
                }
                anyhow::Ok(())
            });
        }
    });
    Ok((bind().await?, addr))
}

async fn bind() -> anyhow::Result<Endpoint> {
    let builder = Endpoint::builder(presets::Minimal).relay_mode(RelayMode::Disabled);
    let builder = builder.alpns(vec![ALPN.to_vec()]).clear_ip_transports();
    Ok(builder.bind_addr("127.0.0.1:0")?.bind().await?)
}
