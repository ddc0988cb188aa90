//! Tests the page with a real cluster, whose nodes are killed.

use std::net::SocketAddr;

use chitchat_admin::{Access, router_with, serve};
use chitchat_test_support::size::skips_in_quick_run;
use tokio::net::TcpListener;

use crate::browser::chromium::Browser;
use crate::browser::process::{ERRORS_OF_A_KILL, Process, spawn};
use crate::browser::webdriver::{ENTER, ESCAPE};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_node_is_listed_at_the_top_with_the_reason_until_it_returns() {
    let Some(browser) = Browser::start().await else { return };
    let a = Process::first("a");
    browser.open(&format!("http://{}/", a.page)).await;
    browser.until_verdict("This node is alone").await;

    let seed = a.addr;
    let _b = Process::start("b", seed);
    let c = Process::start("c", seed);
    browser.until_verdict("All 3 nodes are alive").await;
    drop(c);
    browser.until_verdict("c is dead").await;
    let reason = "/^c dead .*(port is closed|tolerated)/";
    browser.until(&format!("{reason}.test(document.querySelector('#missing').innerText)")).await;
    browser.until("document.querySelector('.row[aria-rowindex=\"1\"]').id === 'node-c'").await;
    browser.until("document.querySelector('#node-c.dead .silence').innerText.length > 0").await;
    browser.until("document.querySelector('#timeline .bad').textContent.startsWith('dead')").await;

    let _c = Process::start("c", seed);
    browser.until_verdict("All 3 nodes are alive").await;
    browser.until("!document.querySelector('#missing li')").await;
    browser.end(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_the_keyboard_alone_a_node_is_found_and_its_details_are_read() {
    let Some(browser) = Browser::start().await else { return };
    let a = spawn("a", None).await;
    let seed = Some(a.local_addrs()[0]);
    // The second one has a special meaning for objects in JavaScript.
    let nodes = [spawn("b", seed).await, spawn("__proto__", seed).await];
    nodes[0].set("role", "storage").expect("it is set");
    let app = router_with(a.clone(), Access::default().show(["role", "note"]));
    let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await.expect("a port");
    let addr = listener.local_addr().expect("an address");
    tokio::spawn(serve(listener, app, std::future::pending()));
    browser.open(&format!("http://{addr}/")).await;
    browser.until_verdict("All 3 nodes are alive").await;

    browser.send_keys("body", "/").await;
    browser.send_keys("#filter", "role=storage").await;
    browser.until("document.querySelectorAll('.row').length === 1").await;
    assert!(browser.text("#node-b").await.contains("role=storage"));
    browser.send_keys("#filter", ENTER).await;
    browser.send_keys("#list", ENTER).await;
    browser.until("document.getElementById('details').open").await;
    // HTML in a value must be shown as text.
    browser.until("document.querySelector('#details-body').innerText.includes('<img src=x')").await;
    assert_eq!(browser.run::<usize>("return document.querySelectorAll('img').length").await, 0);
    browser.until("document.querySelector('#details').innerText.includes('Round trip')").await;
    let details = browser.text("#details").await;
    for part in
        ["alive for ", "Last heartbeat", "Round trip", &nodes[0].local_addrs()[0].to_string()]
    {
        assert!(details.contains(part), "{part} is missing:\n{details}");
    }
    browser.send_keys("#details", ESCAPE).await;
    browser.until("!document.getElementById('details').open").await;
    browser.end(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_page_shows_a_lost_connection_and_recovers_from_it() {
    if skips_in_quick_run() {
        return;
    }

    let Some(browser) = Browser::start().await else { return };
    let a = Process::first("a");
    let b = Process::start("b", a.addr);
    browser.open(&format!("http://{}/", a.page)).await;
    browser.until_verdict("All 2 nodes are alive").await;
    let (addr, page) = (a.addr, a.page);
    drop(a);
    browser.until_verdict("No connection to a").await;
    browser.until("document.getElementById('link').textContent.startsWith('lost')").await;

    // The node restarts. Meanwhile b has gone, and c is new.
    let _a = Process::again("a", addr, page);
    drop(b);
    let _c = Process::start("c", addr);
    browser.until("document.querySelector('#node-c:not(.dead)')").await;
    browser.until("document.getElementById('link').textContent === 'live'").await;
    browser.end(&ERRORS_OF_A_KILL).await;
}
