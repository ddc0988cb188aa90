//! Performs each action of the demo's page in a headless Chromium.

use chitchat_test_support::size::skips_in_quick_run;

use crate::visit::{ALL, Visit};
use crate::webdriver::ENTER;

const TAB: &str = "\u{E004}";
const DOWN: &str = "\u{E015}";

#[tokio::test]
async fn writes_spread_differ_across_a_split_and_agree_after_it() {
    if skips_in_quick_run() {
        return;
    }

    let Some(visit) = Visit::start().await else { return };
    visit.until_count(".bad, .warning, .down, .dot", 0).await;
    let layout = visit.layout().await;

    visit.click("#write button").await;
    visit.until_shown_by(&ALL, "node-1", "task=backup").await;
    visit.until_text("#caption", "reached all 5 other nodes").await;
    for node in &ALL[1..] {
        let delay = visit.text(&format!("#disc-{node} .state")).await;
        let (number, _unit) = delay.split_once(' ').expect("a time");
        assert!(number.trim_start_matches('<').parse::<f64>().is_ok(), "{delay}");
    }

    let (left, right) = ALL.split_at(3);
    visit.click("#split").await;
    visit.until_shown_by(right, "node-2", "dead").await;
    visit.until_shown_by(left, "node-4", "dead").await;
    visit.until_count(".link.down", 9).await;
    visit.write("node-2", "west").await;
    visit.write("node-6", "east").await;
    visit.click("#broadcast button").await;
    visit.until_shown_by(left, "node-2", "task=west").await;
    visit.until_shown_by(right, "node-6", "task=east").await;
    visit.until_shown_by(right, "broadcast", "flush your caches").await;
    visit.until_verdict("6 nodes have 2 different views").await;
    assert_eq!(visit.layout().await, layout);

    visit.click("#split").await;
    visit.until_shown_by(&ALL, "node-2", "task=west").await;
    visit.until_shown_by(&ALL, "node-6", "task=east").await;
    visit.until_shown_by(&ALL, "broadcast", "flush your caches").await;
    visit.until_all_agree().await;

    visit.click("#stranger").await;
    visit.until_text("#caption", "6 of the nodes rejected it, and it has learned about none").await;
    visit.until_count(".rejection:not(.absent)", 6).await;
    assert_eq!(visit.layout().await, layout);
    visit.click("#stranger").await;
    visit.until_count("#disc-untrusted.absent", 1).await;

    // After a reload, the suggested value is not the one that node-1 already has.
    visit.run::<()>("window.isOldPage = true; location.reload()").await;
    visit.until("!window.isOldPage").await;
    visit.until_all_agree().await;
    visit.click("#write button").await;
    visit.until_shown_by(&ALL, "node-1", "task=merge").await;

    // With animations, the gossip itself shows.
    visit.show("light", 1_280, 810).await;
    visit.until("document.querySelector('.dot')").await;
    visit.browser.end(&[]).await;
}

#[tokio::test]
async fn on_a_phone_each_fault_looks_different_and_nothing_moves() {
    if skips_in_quick_run() {
        return;
    }

    let Some(visit) = Visit::start().await else { return };
    visit.show("dark", 390, 844).await;
    visit.reduce_motion().await;
    let layout = visit.layout().await;
    assert!(layout.iter().all(|[x, _, width, _]| x + width <= 390), "{layout:?}");
    let heights = "return [...document.querySelectorAll('button')].map(it => it.offsetHeight)";
    let heights: Vec<u32> = visit.run(heights).await;
    assert!(heights.iter().all(|height| *height >= 44), "too low for a finger: {heights:?}");
    for [action, condition, status, undo] in [
        ["Kill", "killed", "dead", "Restart"],
        ["Pause", "paused", "dead", "Resume"],
        ["Cut off", "cut off", "dead", "Connect"],
        ["Leave", "left", "left", "Rejoin"],
    ] {
        visit.press(action, "node-1").await;
        visit.until_text("#disc-node-1", condition).await;
        visit.until_text("#caption", &format!("5 nodes see it as {status}")).await;
        visit.until_count(&format!(".card:not(#node-1) .node-1 .{status}"), 5).await;
        if action == "Cut off" {
            visit.until_count("#node-1:not(.frozen) .dead", 5).await;
        } else {
            visit.until_count("#node-1.frozen", 1).await;
            visit.click("#write button").await;
            let advice = format!("node-1 is not running; press {undo} on its card");
            visit.until_text("#caption.bad", &advice).await;
        }
        assert_eq!(visit.layout().await, layout, "{action}");
        visit.press(undo, "node-1").await;
        let state = if action == "Cut off" { "connected" } else { "running" };
        visit.until_text("#caption", &format!("node-1 is {state} again")).await;
        let mentions_keys = visit.text("#caption").await.contains("erases the keys");
        assert_eq!(mentions_keys, ["Kill", "Leave"].contains(&action), "{action}");
        visit.until_all_agree().await;
    }
    for node in &ALL[..5] {
        visit.press("Kill", node).await;
    }
    visit.until_verdict("Only node-6 is running").await;
    drop(visit.demo);
    visit.browser.until_verdict("No connection to the demo").await;
    visit.browser.end(&["409 (Conflict)", "net::ERR_"]).await;
}

#[tokio::test]
async fn the_keyboard_is_enough_and_typed_text_stays_text() {
    let Some(visit) = Visit::start().await else { return };
    let layout = visit.layout().await;
    let text = format!("<img src=x onerror=alert(1)> \"é\\n{}", "W".repeat(40));
    visit.send_keys("header a", &[TAB, DOWN, TAB, "__proto__", TAB, &text, ENTER].concat()).await;
    visit.until_shown_by(&ALL, "node-2", &format!("__proto__={text}")).await;
    visit.type_keys(ENTER).await;
    visit.until_text("#caption.bad", "already has this value").await;
    visit.type_keys(&[TAB, TAB, TAB, &text, ENTER].concat()).await;
    visit.until_shown_by(&ALL, "broadcast", &text).await;
    visit.until_count("img", 0).await;
    assert_eq!(visit.layout().await, layout);

    visit.type_keys(TAB).await;
    for [label, undo] in
        [["Split", "Heal"], ["Block", "Unblock"], ["Start", "Stop"], ["Kill", "Restart"]]
    {
        visit.type_keys(&[TAB, ENTER].concat()).await;
        visit.until_text("button:focus", undo).await;
        visit.type_keys(ENTER).await;
        visit.until_text("button:focus", label).await;
    }

    // The link leads to the live page, which shows the keys and changes nothing.
    visit.open(&visit.run::<String>("return document.querySelector('header a').href").await).await;
    visit.until_text("#verdict", "All 6 nodes are alive").await;
    visit.until_text("#list", "role=storage").await;
    visit.until_count("form, #list button", 0).await;

    // Without the token, a visitor sees nothing of the cluster.
    visit.open(&visit.demo.url).await;
    visit.until_text("#caption", "including the token").await;
    visit.until_count(".card", 0).await;
    visit.browser.end(&["400 (Bad Request)", "401 (Unauthorized)"]).await;
}
