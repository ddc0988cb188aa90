//! The service on real sockets.

use std::assert_matches;
use std::io::Write as _;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use chitchat::StreamError;
use chitchat::http::Error;
use chitchat::tls::ClusterCa;
use chitchat_test_support::clock::in_virtual_time;
use chitchat_test_support::ports::reserved_addr;
use chitchat_test_support::wait::soon;
use hyper_util::client::legacy;
use hyper_util::rt::TokioExecutor;
use tokio::time::{sleep, timeout};

use super::members::{CLUSTER, IPV4, Kind, Member, join, start};
use super::on_each_transport;
use super::service::{API, expect_all_calls, get_text, request};
use crate::secure::harness::identity;

const IPV6: &str = "[::1]:0";

async fn cluster(kind: Kind, ca: &ClusterCa, nodes: &[(&str, &[&str])]) -> Vec<Member> {
    let mut members = Vec::new();
    for (id, listen) in nodes {
        join(&mut members, kind, id, listen, identity(ca, id)).await;
    }
    members
}

on_each_transport!(nodes_call_each_other_wherever_they_share_a_family);
async fn nodes_call_each_other_wherever_they_share_a_family(kind: Kind) {
    if std::net::UdpSocket::bind(IPV6).is_err() {
        _ = writeln!(std::io::stderr(), "skipped: this host has no IPv6");
        return;
    }
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let members =
        cluster(kind, &ca, &[("both", &[IPV4, IPV6]), ("4", &[IPV4]), ("6", &[IPV6])]).await;

    for from in &members {
        for to in members.iter().map(|member| &*member.id) {
            if let ("4", "6") | ("6", "4") = (&*from.id, to) {
                let error = from.client.request(request(to, "/hello")).await.unwrap_err();
                assert_matches!(error, Error::Connect(StreamError::Unreachable { .. }));
            } else {
                soon("all calls", Box::pin(expect_all_calls(&from.node, &from.client, to))).await;
            }
        }
    }
}

on_each_transport!(a_call_after_a_restart_does_not_hang);
async fn a_call_after_a_restart_does_not_hang(kind: Kind) {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let port = reserved_addr().to_string();
    let mut members = cluster(kind, &ca, &[("client", &[IPV4]), ("server", &[&port])]).await;
    let (mut server, client) = (members.pop().unwrap(), members.pop().unwrap());
    // Much less than the timeout of a silent stream.
    let call = || timeout(Duration::from_secs(5), get_text(&client.client, "server", "/hello"));
    call().await.unwrap().unwrap();

    // With a new key, QUIC cannot reset the connections of the previous run.
    for listen in [&port, IPV4] {
        server.crash().await;
        let seeds = client.node.local_addrs();
        server = Box::pin(start(kind, "server", &[listen], seeds, identity(&ca, "server"))).await;

        soon("a call succeeds", async {
            while call().await.expect("no call hangs").is_err() {
                sleep(Duration::from_millis(100)).await;
            }
        })
        .await;
    }
}

#[test]
fn ids_that_differ_only_in_case_get_their_own_requests() {
    in_virtual_time(Box::pin(async {
        let ca = ClusterCa::generate(CLUSTER).unwrap();
        let ids = ["node-a", "Node-A", "nöde a/@:~41"];
        let members = cluster(Kind::Quic, &ca, &ids.map(|id| (id, &[IPV4][..]))).await;
        let Member { node, client, .. } = &members[0];
        let configured = |is_http2| {
            let mut builder = legacy::Client::builder(TokioExecutor::new());
            builder.http2_only(is_http2).build(node.connector(API))
        };
        let configured = [configured(false), configured(true)];

        for to in ids.iter().cycle().take(6) {
            let expected = format!("{to} greets node-a");
            assert_eq!(get_text(client, to, "/hello").await.unwrap(), expected);
            for client in &configured {
                let body = client.request(request(to, "/hello")).await.unwrap().into_body();
                assert_eq!(to_bytes(Body::new(body), 1_000).await.unwrap(), expected);
            }
        }

        let by_hand = Request::get("http://Node-A/hello").body(Body::empty()).unwrap();
        let error = client.request(by_hand).await.unwrap_err();
        assert_eq!(error, Error::InvalidHost { host: "Node-A".into() });
    }));
}

#[test]
fn neither_the_server_nor_a_client_keeps_a_node_running() {
    in_virtual_time(Box::pin(async {
        let ca = ClusterCa::generate(CLUSTER).unwrap();
        let mut members = cluster(Kind::Quic, &ca, &[("a", &[IPV4]), ("b", &[IPV4])]).await;
        get_text(&members[0].client, "b", "/hello").await.unwrap();

        let Member { node, client, server, .. } = members.pop().unwrap();
        drop(node);
        soon("the server stops", server).await.unwrap();
        let error = client.request(request("a", "/hello")).await.unwrap_err();
        assert_eq!(error, Error::Connect(StreamError::Closed));
    }));
}
