//! The demo's page follows what its visitor does, there and with the command.

use serde_json::json;

use crate::visit::{ALL, Visit};
use crate::webdriver::ENTER;

/// In one visit, because each takes a browser and six processes.
#[tokio::test]
async fn the_page_follows_each_action() {
    let Some(visit) = Visit::start().await else { return };
    a_double_click_is_one_action(&visit).await;
    all_cards_highlight_the_same_broadcast(&visit).await;
    a_write_that_was_lost_with_its_node_is_not_awaited(&visit).await;
    a_broadcast_stays_the_latest_write_when_its_sender_restarts(&visit).await;
    names_keys_and_the_caption_can_be_read(&visit).await;
    #[cfg(unix)]
    {
        the_caption_follows_the_command(&visit).await;
        an_expired_broadcast_is_not_awaited(&visit).await;
        a_suspended_demo_is_disconnected(&visit).await;
    }
    visit.browser.end(&["400 (Bad Request)"]).await;
}

async fn a_double_click_is_one_action(visit: &Visit) {
    let count_actions = "const plainFetch = fetch.bind(window);
        window.fetch = (path, options) => {
            if (options.method === 'POST') window.actions += 1;
            return plainFetch(path, options);
        }";
    visit.run::<()>(count_actions).await;

    for button in ["#write button", "#split", "#split", "#node-2 button", "#node-2 button"] {
        let label = visit.text(button).await;
        visit.run::<()>("window.actions = 0").await;
        visit.double_click(button).await;
        assert_eq!(visit.run::<u32>("return window.actions").await, 1, "{label}");

        if label != "Write" {
            let shown = format!("document.querySelector('{button}').textContent");
            visit.until(&format!("{shown} !== '{label}'")).await;
        }
    }
    visit.until_all_agree().await;
}

async fn all_cards_highlight_the_same_broadcast(visit: &Visit) {
    let (left, right) = ALL.split_at(3);
    visit.click("#split").await;
    visit.until_count("#graph.split", 1).await;
    // As many older ones as a node reports.
    for (side, text, count) in [(left, "older", 8), (right, "newer", 1)] {
        visit.click(&format!("#disc-{}", side[0])).await;
        visit.fill("#text", text).await;
        visit.send_keys("#text", &ENTER.repeat(count)).await;
        let shown = format!("document.querySelectorAll('#{} .broadcast bdi')", side[0]);
        visit.until(&format!("{shown}.length === {count}")).await;
        visit.until_shown_by(side, "broadcast", text).await;
    }

    visit.click("#split").await;
    visit.until_shown_by(&ALL, "broadcast", "older").await;
    visit.until_shown_by(&ALL, "broadcast", "newer").await;
    let highlighted = "return [...document.querySelectorAll('.latest bdi:first-child')]
        .map(entry => entry.textContent)";
    assert_eq!(visit.run::<Vec<String>>(highlighted).await, ["“newer”"; 6]);
    visit.until_all_agree().await;
}

async fn a_write_that_was_lost_with_its_node_is_not_awaited(visit: &Visit) {
    visit.write("node-2", "shared").await;
    visit.until_shown_by(&ALL, "node-2", "task=shared").await;
    for node in ["node-2", "node-3"] {
        visit.press("Kill", node).await;
        visit.until_count(&format!(".card:not(.frozen) .{node} .mark.alive"), 0).await;
    }
    visit.press("Restart", "node-3").await;
    visit.until_verdict("The 5 running nodes agree").await;

    visit.press("Cut off", "node-4").await;
    visit.until_count("#disc-node-4.cut_off", 1).await;
    visit.write("node-4", "lost").await;
    visit.until_shown_by(&["node-4"], "node-4", "task=lost").await;
    visit.press("Kill", "node-4").await;
    visit.until_verdict("The 4 running nodes agree").await;
    assert!(!visit.text("#graph").await.contains("not yet"));

    for node in ["node-2", "node-4"] {
        visit.press("Restart", node).await;
    }
    visit.until_all_agree().await;
}

async fn a_broadcast_stays_the_latest_write_when_its_sender_restarts(visit: &Visit) {
    visit.write("node-3", "earlier").await;
    visit.until_shown_by(&ALL, "node-3", "task=earlier").await;
    visit.click("#disc-node-5").await;
    visit.fill("#text", "outlives").await;
    visit.send_keys("#text", ENTER).await;
    visit.until_shown_by(&ALL, "broadcast", "outlives").await;
    let record_highlights = "window.highlighted = new Set();
        const card = document.getElementById('node-6');
        new MutationObserver(() => highlighted.add(card.querySelector('.latest bdi')?.textContent))
            .observe(card, { subtree: true, attributes: true })";
    visit.run::<()>(record_highlights).await;

    visit.press("Kill", "node-5").await;
    visit.until_text("#caption", "5 nodes see it as dead").await;
    visit.press("Restart", "node-5").await;
    visit.until_all_agree().await;
    visit.until_text("#disc-node-5", "sent it").await;
    visit.until_text("#caption", "a restart erases the keys").await;

    assert_eq!(visit.run::<Vec<String>>("return [...highlighted]").await, ["“outlives”"]);
}

async fn names_keys_and_the_caption_can_be_read(visit: &Visit) {
    visit.fill("#key", "indexer.task:otel-logs-v0_7:ingest-source:shard-17").await;
    visit.write("node-2", "ready").await;
    visit.until_shown_by(&ALL, "node-2", "shard-17=ready").await;
    visit.until_text("#caption", "indexer.t…ard-17=ready").await;
    visit.fill("#key", "grpc_addr").await;
    visit.write("node-1", "10.42.17.3:7281").await;
    visit.until_shown_by(&ALL, "node-1", "grpc_addr").await;
    visit.fill("#key", "indexing_cpu_capacity").await;
    visit.fill("#value", "quickwit-indexer-12:7281").await;

    let clipped = "const overflows = element => element.scrollWidth > element.clientWidth;
        const sticksOut = element =>
            element.getBoundingClientRect().right > element.parentNode.getBoundingClientRect().right;
        return [
            ...[...document.querySelectorAll('html, h3, input, button')].filter(overflows),
            ...[...document.querySelectorAll(':is(.node-2, .node-6) bdi:first-child span:last-child')].filter(overflows),
            ...[...document.querySelectorAll(':is(.node-1, .node-2) bdi:first-child')].filter(sticksOut),
        ].map(element => element.id || element.textContent)";
    let caption_is_in_view = "return ['controls', 'node-6'].every(id => {
        document.getElementById(id).scrollIntoView();
        const { top, bottom } = document.getElementById('caption').getBoundingClientRect();
        return top >= 0 && bottom <= innerHeight;
    })";
    for (width, height) in [(320, 568), (390, 844), (1_100, 810), (1_280, 810)] {
        visit.show("light", width, height).await;
        visit.reduce_motion().await;
        assert_eq!(visit.run::<Vec<String>>(clipped).await, [""; 0], "at {width} pixels");
        assert!(visit.run::<bool>(caption_is_in_view).await, "at {width} pixels");
    }

    let sticky_hovers = "return [...document.styleSheets[0].cssRules]
        .map(rule => rule.selectorText ?? '').filter(selector => selector.includes(':hover'))";
    assert_eq!(visit.run::<Vec<String>>(sticky_hovers).await, [""; 0], "on a touch screen");

    let dotted = "return document.querySelector('footer .swatch.dotted')?.parentNode.textContent";
    assert_eq!(visit.run::<serde_json::Value>(dotted).await, json!(" down"));
}

#[cfg(unix)]
async fn the_caption_follows_the_command(visit: &Visit) {
    visit.fill("#key", "chitchat:broadcast/mine").await;
    visit.click("#write button").await;
    visit.until_text("#caption.bad", "reserved for broadcasts").await;
    visit.send_keys("#key", "!").await;
    visit.until_count("#caption.bad", 0).await;
    visit.click("#write button").await;
    visit.until_text("#caption.bad", "reserved for broadcasts").await;
    visit.demo.command(&["set", "after", "error"]);
    visit.until_text("#caption:not(.bad)", "after=error").await;

    visit.click("#stranger").await;
    visit.until_text("#caption", "untrusted").await;
    visit.demo.command(&["set", "after", "action"]);
    visit.until_text("#caption", "after=action").await;
    visit.click("#stranger").await;
}

#[cfg(unix)]
async fn an_expired_broadcast_is_not_awaited(visit: &Visit) {
    visit.demo.command(&["broadcast", "demo", "brief", "--ttl", "1s"]);
    visit.press("Kill", "node-3").await;
    visit.until_text("#caption", "5 nodes see it as dead").await;
    let others = "[...document.querySelectorAll('.card:not(.frozen) .broadcast')]";
    visit.until(&format!("{others}.every(row => !row.textContent.includes('brief'))")).await;

    visit.press("Restart", "node-3").await;
    visit.until_all_agree().await;
}

#[cfg(unix)]
async fn a_suspended_demo_is_disconnected(visit: &Visit) {
    let record_timeouts = "const timeout = AbortSignal.timeout;
        AbortSignal.timeout = limit => timeout(window.limitMs = limit)";
    visit.run::<()>(record_timeouts).await;
    visit.until("window.limitMs").await;
    let limit_ms: u32 = visit.run("return window.limitMs").await;
    assert!(limit_ms <= 5_000, "the page waits for {limit_ms} ms");

    visit.demo.signal("STOP");
    visit.until_verdict("No connection to the demo").await;
    visit.demo.signal("CONT");
    visit.until_count("body.stale", 0).await;
}
