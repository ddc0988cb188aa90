//! A reverse proxy that routes by the query `node=ID`, and to each node in turn without it.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use percent_encoding::percent_decode_str;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

type Routes = Arc<Mutex<BTreeMap<String, SocketAddr>>>;

pub(super) struct Proxy {
    pub(super) addr: SocketAddr,
    pub(super) routes: Routes,
}

impl Proxy {
    pub(super) async fn start() -> Proxy {
        let listener = TcpListener::bind(super::ANY_PORT).await.unwrap();
        let proxy = Proxy { addr: listener.local_addr().unwrap(), routes: Routes::default() };
        let routes = Arc::clone(&proxy.routes);
        tokio::spawn(async move {
            for turn in 0..usize::MAX {
                let (client, _) = listener.accept().await.unwrap();
                tokio::spawn(forward(client, Arc::clone(&routes), turn));
            }
        });
        proxy
    }
}

async fn forward(client: TcpStream, routes: Routes, turn: usize) -> io::Result<()> {
    client.set_nodelay(true)?;
    let (mut client, mut request) = (BufReader::new(client), String::new());
    client.read_line(&mut request).await?;
    let routes = routes.lock().unwrap().clone();
    let node_id = request.split(' ').find_map(|word| word.strip_prefix("/chitchat?node="));
    let addr = match node_id {
        Some(node_id) => routes.get(&*percent_decode_str(node_id).decode_utf8_lossy()),
        None => routes.values().cycle().nth(turn),
    };
    let Some(addr) = addr else {
        return client.write_all(b"HTTP/1.1 502 Bad Gateway\r\n\r\n").await;
    };
    let mut server = TcpStream::connect(addr).await?;
    server.set_nodelay(true)?;
    server.write_all(request.as_bytes()).await?;
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}
