//! Blocks UDP on the demo's page, alone and together with the other faults.

use chitchat_test_support::size::skips_in_quick_run;

use crate::demo::TOLERATE_STALLS;
use crate::visit::{ALL, Visit};

const LINKS: usize = 15;

/// In one visit, because each takes a browser and six processes.
#[tokio::test]
async fn the_cluster_runs_on_tcp_while_udp_is_blocked() {
    if skips_in_quick_run() {
        return;
    }

    let Some(visit) = Visit::start_with(&[TOLERATE_STALLS]).await else { return };
    let demo_page: String = visit.run("return location.href").await;
    let live_page = format!("{}/operator/{}", visit.demo.url, visit.demo.token);
    the_links_switch_and_no_node_is_marked_dead(&visit).await;
    a_split_separates_the_sides(&visit).await;
    each_fault_of_a_node_is_detected(&visit).await;
    the_untrusted_node_is_rejected(&visit).await;
    // No node has found a way around the relays.
    visit.until_count(".link.tcp", LINKS).await;

    visit.open(&live_page).await;
    visit.until_count(".row .tcp:not([hidden])", ALL.len() - 1).await;

    visit.open(&demo_page).await;
    visit.until_text("#udp", "Unblock UDP").await;
    visit.click("#udp").await;
    visit.until_text("#caption", "Links back on QUIC: 15 of 15").await;
    visit.until_count(".link.tcp", 0).await;
    visit.until_all_agree().await;
    visit.browser.end(&[]).await;
}

/// How often the nodes have marked each other dead.
async fn failures(visit: &Visit) -> u64 {
    let script = format!(
        "return fetch('/demo/overview', {{ headers: {{ authorization: 'Bearer {}' }} }})
            .then(response => response.json())
            .then(overview => overview.nodes.reduce((sum, node) => sum + node.view.failures, 0))",
        visit.demo.token
    );
    visit.run(&script).await
}

async fn the_links_switch_and_no_node_is_marked_dead(visit: &Visit) {
    visit.until_count(".link.tcp", 0).await;
    let layout = visit.layout().await;
    let failures_before = failures(visit).await;
    visit.click("#udp").await;
    visit.until_count(".link.tcp", LINKS).await;
    visit.until_text("#caption", "Links on TCP: 15 of 15").await;
    visit.until("document.getElementById('protocols').textContent === 'TCP with mutual TLS'").await;
    visit.write("node-1", "fallback").await;
    visit.until_shown_by(&ALL, "node-1", "task=fallback").await;
    assert_eq!(failures(visit).await, failures_before);
    assert_eq!(visit.layout().await, layout);
    visit.click("#large").await;
    visit.until_shown_by(&ALL, "node-1", "(1.0 MB)").await;
}

async fn a_split_separates_the_sides(visit: &Visit) {
    visit.click("#split").await;
    visit.until_count(".card .dead", 18).await;
    assert!(failures(visit).await > 0, "deaths are counted");
    visit.write("node-2", "west").await;
    visit.until_shown_by(&ALL[..3], "node-2", "task=west").await;
    visit.click("#split").await;
    visit.until_shown_by(&ALL, "node-2", "task=west").await;
    visit.until_all_agree().await;
}

async fn each_fault_of_a_node_is_detected(visit: &Visit) {
    for [action, note, undo] in [
        ["Pause", "dead: silent", "Resume"],
        ["Cut off", "dead: silent", "Connect"],
        ["Kill", "dead", "Restart"],
        ["Leave", "left", "Rejoin"],
    ] {
        visit.press(action, "node-1").await;
        // Its own card may or may not show a leave before the process exits.
        for peer in &ALL[1..] {
            visit.until_text(&format!("#{peer} .node-1"), note).await;
        }
        visit.press(undo, "node-1").await;
        visit.until_all_agree().await;
    }
}

async fn the_untrusted_node_is_rejected(visit: &Visit) {
    visit.click("#stranger").await;
    visit.until_text("#caption", "6 of the nodes rejected it, and it has learned about none").await;
    visit.click("#stranger").await;
}
