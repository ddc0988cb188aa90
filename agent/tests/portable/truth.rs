//! The demo's page shows nothing false, and fits a small laptop.

use std::net::{SocketAddr, UdpSocket};

use chitchat_test_support::size::skips_in_quick_run;
use serde_json::json;

use crate::visit::{ALL, Visit};

/// In one visit, because each takes a browser and six processes.
#[tokio::test]
async fn the_page_shows_nothing_false() {
    if skips_in_quick_run() {
        return;
    }

    let Some(visit) = Visit::start().await else { return };
    all_fits_a_small_laptop(&visit).await;
    the_transport_and_the_addresses_are_named(&visit).await;
    a_restart_keeps_the_delay(&visit).await;
    a_broken_network_is_never_green(&visit).await;
    a_heal_names_the_node_that_is_still_cut_off(&visit).await;
    a_reserved_key_gets_an_error(&visit).await;
    the_quickest_write_can_be_read_and_seen(&visit).await;
    visit.reduce_motion().await;
    each_large_value_reaches_all(&visit).await;
    an_old_overview_does_not_describe_a_new_action(&visit).await;
    a_late_response_does_not_replace_the_caption(&visit).await;
    only_running_nodes_are_counted(&visit).await;
    visit.browser.end(&["400 (Bad Request)"]).await;
}

async fn all_fits_a_small_laptop(visit: &Visit) {
    visit.show("light", 1_366, 700).await;
    visit.reduce_motion().await;
    visit.click("#stranger").await;
    visit.until_count("#disc-untrusted.stranger", 1).await;
    for selector in ["#disc-untrusted", "footer", "#node-6 .broadcast"] {
        let element = format!("document.querySelector('{selector}')");
        let bottom = format!("return {element}.getBoundingClientRect().bottom + scrollY");
        let bottom: f64 = visit.run(&bottom).await;
        assert!(bottom <= 700.0, "{selector} ends at {bottom}");
    }
    visit.click("#stranger").await;
    visit.until_count("#disc-untrusted.absent", 1).await;
}

async fn a_restart_keeps_the_delay(visit: &Visit) {
    visit.write("node-1", "first").await;
    visit.until_text("#caption", "reached all 5 other nodes").await;
    let delay = visit.text("#disc-node-3 .state").await;
    for _ in 0..2 {
        visit.press("Kill", "node-3").await;
        visit.until_text("#caption", "5 nodes see it as dead").await;
        visit.press("Restart", "node-3").await;
        visit.until_all_agree().await;
        assert_eq!(visit.text("#disc-node-3 .state").await, delay);
    }
}

async fn a_broken_network_is_never_green(visit: &Visit) {
    visit.click("#split").await;
    visit.until_count("#graph.split", 1).await;
    assert_is_warning(visit).await;
    visit.click("#broadcast button").await;
    visit.until_text("#caption", "reached 2 of 5").await;
    assert_is_warning(visit).await;
    visit.click("#split").await;
    visit.until_verdict("All 6 nodes agree").await;
    let unreached = "return document.querySelectorAll('.node.running:not(.reached)').length";
    assert_eq!(visit.run::<u32>(unreached).await, 0, "they agree without the broadcast");
    visit.until_shown_by(&ALL, "broadcast", "flush your caches").await;

    visit.until_all_agree().await;
    visit.press("Cut off", "node-2").await;
    visit.until_count("#disc-node-2.cut_off", 1).await;
    assert_is_warning(visit).await;
    visit.press("Connect", "node-2").await;
    visit.until_all_agree().await;
}

async fn assert_is_warning(visit: &Visit) {
    let script = "const { className, textContent } = document.getElementById('verdict');
        return [className, textContent]";
    let [class, text]: [String; 2] = visit.run(script).await;
    assert_eq!(class, "warning", "{text}");
}

async fn a_heal_names_the_node_that_is_still_cut_off(visit: &Visit) {
    visit.press("Cut off", "node-5").await;
    visit.until_count("#node-5 .dead", 5).await;
    visit.click("#split").await;
    visit.until_count("#graph.split", 1).await;
    visit.click("#split").await;
    visit.until_text("#caption", "The network is healed").await;
    let caption = visit.text("#caption").await;
    assert!(caption.contains("node-5 is still cut off. Press Connect"), "{caption}");
    visit.press("Connect", "node-5").await;
    visit.until_all_agree().await;
}

async fn a_reserved_key_gets_an_error(visit: &Visit) {
    visit.fill("#key", "chitchat:broadcast/mine").await;
    visit.write("node-1", "lost").await;
    visit.until_text("#caption.bad", "reserved for broadcasts").await;
    visit.fill("#key", "task").await;
}

async fn the_quickest_write_can_be_read_and_seen(visit: &Visit) {
    for (delay_ms, expected) in [(0.0, "<0.1 ms"), (0.42, "0.4 ms"), (3.0, "3.0 ms")] {
        let entry = json!({ "delay_ms": delay_ms });
        let script =
            format!("return import('/demo/words.js').then(words => words.arrivalText({entry}))");
        assert_eq!(visit.run::<String>(&script).await, expected);
    }

    visit.show("light", 1_366, 700).await;
    let count_flights = "window.flights = 0;
        new MutationObserver(changes => {
            const added = changes.flatMap(change => [...change.addedNodes]);
            window.flights += added.filter(element => element.matches('.flight')).length;
        }).observe(document.getElementById('dots'), { childList: true })";
    visit.run::<()>(count_flights).await;
    visit.write("node-4", "quick").await;
    visit.until_shown_by(&ALL, "node-4", "task=quick").await;
    visit.until_count(".link.reached", 5).await;
    assert_eq!(visit.run::<u32>("return window.flights").await, 5);
    assert!(visit.text("footer").await.contains("slowed down"));
}

async fn the_transport_and_the_addresses_are_named(visit: &Visit) {
    let has_ipv6 = UdpSocket::bind("[::1]:0").is_ok();
    let families = if has_ipv6 { "IPv4 and IPv6" } else { "IPv4 only" };
    visit.until_text("#transport", &format!("QUIC with mutual TLS over {families}")).await;
    for node in ALL {
        let gossiped = visit.demo.member(node);
        let shown = visit.text(&format!("#{node} .addresses")).await;
        let shown: Vec<SocketAddr> = shown.split(" · ").map(|it| it.parse().unwrap()).collect();
        assert_eq!(json!(shown), gossiped["addrs"]);
        assert!(shown.iter().any(SocketAddr::is_ipv4), "{shown:?}");
        assert_eq!(shown.iter().any(SocketAddr::is_ipv6), has_ipv6, "{shown:?}");
    }
}

async fn each_large_value_reaches_all(visit: &Visit) {
    visit.click("#disc-node-2").await;
    visit.click("#large").await;
    visit.until_shown_by(&ALL, "node-2", "(1.0 MB)").await;
    visit.until_text("#caption", "from node-2 reached all 5 other nodes").await;
    let owner = visit.demo.member("node-2");
    let first = owner["keys"]["blob"].as_str().expect("a value");
    assert_eq!(first.len(), 1_000_000);

    visit.click("#large").await;
    visit.until_shown_by(&[], "node-2", &format!("blob={}", &first[..4])).await;
    visit.until_shown_by(&ALL, "node-2", "(1.0 MB)").await;
}

async fn an_old_overview_does_not_describe_a_new_action(visit: &Visit) {
    let hold_overviews = "window.plainFetch = fetch.bind(window);
        window.fetch = async (path, options) => {
            const response = await plainFetch(path, options);
            if (options.method === 'POST') window.hasActed = true;
            else await new Promise(resolve => { window.release = resolve; });
            return response;
        }";
    visit.run::<()>(hold_overviews).await;
    visit.until("window.release").await;
    visit.press("Pause", "node-3").await;
    visit.until("window.hasActed").await;
    visit.run::<()>("release(); window.release = null").await;
    // The page requests the next overview when it has painted the old one.
    visit.until("window.release").await;
    let caption = visit.text("#caption").await;
    assert!(!caption.contains("running again"), "{caption}");
    visit.run::<()>("window.fetch = plainFetch; release()").await;
    visit.until_text("#caption", "node-3 is paused").await;
}

async fn a_late_response_does_not_replace_the_caption(visit: &Visit) {
    let hold_action = "window.release = null;
        window.fetch = async (path, options) => {
            const response = await plainFetch(path, options);
            if (path.includes('actions')) await new Promise(resolve => { window.release = resolve; });
            window.responses += 1;
            return response;
        }";
    visit.run::<()>(hold_action).await;
    visit.press("Resume", "node-3").await;
    visit.until("window.release").await;
    visit.write("node-1", "later").await;
    visit.until_text("#caption", "task=later").await;
    visit.run::<()>("window.responses = 0; release()").await;
    visit.until("window.responses > 3").await;
    let caption = visit.text("#caption").await;
    assert!(caption.contains("task=later"), "{caption}");
    visit.run::<()>("window.fetch = plainFetch").await;
}

async fn only_running_nodes_are_counted(visit: &Visit) {
    for [action, node, condition, reached] in [
        ["Leave", "node-5", "left", "all 4 other running nodes"],
        ["Kill", "node-4", "killed", "all 3 other running nodes"],
        ["Pause", "node-3", "paused", "all 2 other running nodes"],
        ["Kill", "node-2", "killed", "the other running node"],
    ] {
        visit.press(action, node).await;
        visit.until_text(&format!("#disc-{node}"), condition).await;
        visit.write("node-1", node).await;
        visit.until_text("#caption", &format!("from node-1 reached {reached} in")).await;
    }
}
