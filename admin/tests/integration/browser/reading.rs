//! Everything that matters can be read and found, also on a phone or with the keyboard alone.

use chitchat_admin::{Access, router_with, serve};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::browser::chromium::Browser;
use crate::browser::harness::{Harness, at, certified, node, traffic};
use crate::browser::process::spawn;
use crate::browser::quickwit::{BUSY, members, task, visit};
use crate::browser::webdriver::{END, ENTER, ESCAPE};

/// Whether all of an element's text is on the screen, and not cut off.
const IS_READABLE: &str = "const isReadable = element => {
    const range = document.createRange();
    range.selectNodeContents(element);
    const { left, right, top, bottom } = range.getBoundingClientRect();
    const isHit = (x, y) => element.contains(document.elementFromPoint(x, y));
    const [first, last] = [0, -1].map(at => [...range.getClientRects()].at(at));
    return left >= 0 && right <= innerWidth && top >= 0 && bottom <= innerHeight
        && isHit(first.left + 2, first.top + 5) && isHit(last.right - 2, last.bottom - 5);
};";

/// In one browser, because each is expensive. Every step opens a page of its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_realistic_cluster_can_be_read() {
    let Some(browser) = Browser::start().await else { return };
    long_names_and_keys_are_whole(&browser).await;
    only_a_very_long_name_is_shortened(&browser).await;
    the_end_key_reaches_a_row_that_is_taller(&browser).await;
    one_key_among_thousands_is_found_and_read(&browser).await;
    a_condition_selects_the_same_nodes_as_the_command(&browser).await;
    an_exact_match_comes_first(&browser).await;
    a_key_that_may_be_hidden_gets_a_hint(&browser).await;
    a_second_search_opens_its_result(&browser).await;
    selection_focus_and_panel_stay(&browser).await;
    times_count_only_while_the_page_is_live(&browser).await;
    the_panel_of_a_removed_node_requests_nothing(&browser).await;
    special_names_and_single_nodes_are_put_into_words(&browser).await;
    the_wording_of_a_reason_does_not_matter(&browser).await;
    // Each harness closes its stream at the end of its step.
    browser.end(&["/v1/watch"]).await;
}

/// Returns the texts of those elements that cannot be read. At least one element must match.
async fn unreadable(browser: &Browser, selector: &str) -> Vec<String> {
    browser.until(&format!("document.querySelector({})", json!(selector))).await;
    browser.until("document.getAnimations().length === 0").await;
    let all = format!("[...document.querySelectorAll({})]", json!(selector));
    let texts = format!("{all}.filter(it => !isReadable(it)).map(it => it.textContent)");
    browser.run(&format!("{IS_READABLE} return {texts}")).await
}

async fn next_frame(browser: &Browser) {
    browser.run::<()>("return new Promise(requestAnimationFrame).then(() => {})").await;
}

/// Replaces the text of the filter.
async fn search(browser: &Browser, text: &str) {
    browser.run::<()>("document.getElementById('filter').value = ''").await;
    browser.send_keys("#filter", text).await;
}

async fn until_text(browser: &Browser, selector: &str, text: &str) {
    let content = format!("document.querySelector('{selector}')?.textContent");
    browser.until(&format!("{content}?.includes({})", json!(text))).await;
}

/// Sends the next vitals, and waits until the page shows them.
async fn tick(browser: &Browser, harness: &Harness, rejected: u64) {
    let traffic = traffic(0, 0, json!({ "certificates: wrong_secret": rejected }));
    harness.say(json!({ "type": "vitals", "silent": {}, "traffic": traffic }));
    until_text(browser, "#rejected", &format!("{rejected} rejected")).await;
}

fn status(node_id: &str, status: &str, seconds_ago: u64, reason: &str) -> Value {
    json!({
        "type": "status", "node_id": node_id, "status": status, "since": at(seconds_ago),
        "reason": reason,
    })
}

async fn long_names_and_keys_are_whole(browser: &Browser) {
    let harness = visit(browser, members()).await;
    harness.say(status("quickwit-indexer-7d9f8b6c5-m8n02", "dead", 9, "its port is closed"));
    browser.until("document.querySelector('.row.dead')").await;

    let rows = ".row:is([aria-rowindex='1'], [aria-rowindex='2'], [aria-rowindex='3'])";
    for width in [320, 390, 1_280] {
        browser.show("light", width, 1_000).await;
        next_frame(browser).await;
        let parts = format!("{rows} :is(.name, .keys span), .row.dead .state");
        assert_eq!(unreadable(browser, &parts).await, [""; 0], "at {width} pixels");
    }

    let keys = "return [...document.querySelectorAll('[aria-rowindex=\"2\"] .keys span')]
        .map(key => key.textContent)";
    let mut keys: Vec<String> = browser.run(keys).await;
    let count = keys.pop().expect("a count");
    assert_eq!(keys[0], "enabled_services=control_plane");
    assert_eq!(count, format!("+{}", 4 - keys.len()));
}

/// 30 nodes, of which the last has this name.
fn thirty_ending_with(name: &str) -> Vec<Value> {
    let names = (0..29).map(|number| format!("node-{number}")).chain([name.to_owned()]);
    names.map(|name| node(&name, "10.0.0.1", "x")).collect()
}

async fn only_a_very_long_name_is_shortened(browser: &Browser) {
    let name = format!("{}-17", "x".repeat(197));
    let heights = "return [...new Set([...document.querySelectorAll('.row')]
        .map(row => row.offsetHeight))]";

    for width in [320, 1_280] {
        let harness = visit(browser, thirty_ending_with(&name)).await;
        browser.show("light", width, 800).await;
        harness.say(status("node-1", "dead", 60, "its port is closed"));
        browser.until("document.querySelector('.row.dead')").await;
        next_frame(browser).await;
        let usual: Vec<u32> = browser.run(heights).await;

        browser.send_keys("#list", END).await;
        let last = "[aria-rowindex='30'][aria-selected='true'] :is(.name > :last-child, .more)";
        assert_eq!(unreadable(browser, last).await, [""; 0], "at {width} pixels");
        assert_eq!(browser.run::<Vec<u32>>(heights).await, usual, "at {width} pixels");

        harness.say(status(&name, "dead", 9, "its port is closed"));
        browser.run::<()>("document.getElementById('list').scrollTop = 0").await;
        until_text(browser, ".row.dead[aria-rowindex=\"1\"]", &name).await;
        browser.run::<()>("document.getElementById('list').scrollIntoView()").await;
        assert_eq!(unreadable(browser, ".row.dead .state").await, [""; 0], "at {width} pixels");
        assert_eq!(browser.run::<Vec<u32>>(heights).await, usual, "at {width} pixels");
        let fits = "return document.documentElement.scrollWidth <= document.body.offsetWidth";
        assert!(browser.run::<bool>(fits).await, "at {width} pixels");

        let short = format!("{}…xxx-17", &name[..32]);
        browser.until_verdict("2 of 30 nodes are dead").await;
        assert_eq!(browser.text("#missing button").await, short);
        harness.say(status("node-1", "alive", 0, ""));
        browser.until_verdict(&format!("{short} is dead")).await;

        browser.click("[aria-rowindex='1'] .name").await;
        assert_eq!(browser.text("#details-name").await, name);
    }
}

async fn the_end_key_reaches_a_row_that_is_taller(browser: &Browser) {
    let _harness = visit(browser, thirty_ending_with(&"w".repeat(40))).await;
    browser.show("light", 320, 800).await;
    next_frame(browser).await;

    browser.send_keys("#list", END).await;

    let last = "[aria-rowindex='30'][aria-selected='true'] .name";
    assert_eq!(unreadable(browser, last).await, [""; 0]);
}

async fn one_key_among_thousands_is_found_and_read(browser: &Browser) {
    let _harness = visit(browser, members()).await;
    for width in [320, 1_280] {
        browser.show("light", width, 800).await;
        search(browser, "4T2718").await;
        until_text(browser, ".row .keys span", &format!("{}=shard-2718", task(2_718))).await;
        assert_eq!(unreadable(browser, ".row .keys span").await, [""; 0], "at {width} pixels");

        browser.click(".row .name").await;
        until_text(browser, "#details dd", "shard-2718").await;
        let first_pair = "#details dl:first-of-type :is(dt, dd)";
        assert_eq!(unreadable(browser, first_pair).await, [""; 0], "at {width} pixels");

        let last_value = format!(
            "{IS_READABLE}
            const value = [...document.querySelectorAll('#details dd')]
                .find(value => value.textContent === 'shard-2999');
            value.scrollIntoView({{ block: 'center', inline: 'nearest' }});
            return isReadable(value) && isReadable(value.previousSibling)"
        );
        assert!(browser.run::<bool>(&last_value).await, "at {width} pixels");
        browser.send_keys("#details", ESCAPE).await;
    }
}

async fn a_condition_selects_the_same_nodes_as_the_command(browser: &Browser) {
    let mut members = members();
    members[5]["keys"]["note"] = json!("zone=eu-1 is Full");
    let _harness = visit(browser, members).await;

    for (filter, count) in [
        ("zone=eu-1", 3),
        ("zone!=eu-1", 32),
        ("Zone=eu-1", 0),
        ("zone=eu-1 searcher", 2),
        ("one=eu-1", 0),
        (r#"note="zone=eu-1 is Full""#, 1),
        (r#""zone=eu-1 is""#, 1),
        (r#""zone=eu-1 is"#, 1),
        (r#""zone"=eu-1"#, 3),
        ("note!=x zone=eu-10", 3),
    ] {
        search(browser, filter).await;
        let shown = "document.getElementById('shown').textContent";
        browser.until(&format!("{shown} === '{count} of 35 nodes'")).await;
        // A hidden key may be the one that was meant.
        let names_hidden_keys = !browser.text("#hidden-keys").await.is_empty();
        assert_eq!(names_hidden_keys, count == 0, "{filter}");
    }
}

async fn an_exact_match_comes_first(browser: &Browser) {
    let mut own = node("a", "10.0.0.1", "leader");
    for number in 0..40 {
        own["keys"][format!("index/{number}/leader")] = json!("b");
    }
    own["keys"]["leader"] = json!("YWJjZA==");
    let _harness = visit(browser, vec![own]).await;
    let matches = "return [...document.querySelectorAll('.keys .match')].map(it => it.textContent)";

    for (filter, best) in [
        ("leader", ["leader=YWJjZA==", "role=leader"].as_slice()),
        (r#""YWJjZA==""#, &["leader=YWJjZA=="]),
    ] {
        search(browser, filter).await;
        next_frame(browser).await;
        let shown: Vec<String> = browser.run(matches).await;
        assert_eq!(Vec::from_iter(shown.iter().take(2)), best, "{filter}");
    }
}

async fn a_key_that_may_be_hidden_gets_a_hint(browser: &Browser) {
    for (access, has_hint) in
        [(Access::default().show(["role", "note"]), true), (Access::full(), false)]
    {
        let own = spawn("a", None).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let addr = listener.local_addr().expect("an address");
        tokio::spawn(serve(listener, router_with(own.clone(), access), std::future::pending()));
        browser.open(&format!("http://{addr}/")).await;
        browser.until("document.querySelector('.row')").await;

        own.set("zone", "eu-1").expect("it is set");
        for filter in ["zone!=eu-1", "rack!=1"] {
            search(browser, filter).await;
            assert_eq!(!browser.text("#hidden-keys").await.is_empty(), has_hint, "{filter}");
        }

        browser.open("about:blank").await;
        own.shutdown().await.expect("it stops");
    }
}

async fn a_second_search_opens_its_result(browser: &Browser) {
    let _harness = visit(browser, members()).await;
    browser.send_keys("body", "/").await;
    for (filter, name) in [("m8n1q", BUSY), ("searcher-33", "quickwit-searcher-33")] {
        for keys in [filter, ENTER, ENTER] {
            browser.send_keys(":focus", keys).await;
        }
        until_text(browser, "#details[open] h1", name).await;
        browser.send_keys(":focus", ESCAPE).await;
        browser.until("document.activeElement.id === 'list'").await;
        browser.send_keys(":focus", "/").await;
    }
}

async fn selection_focus_and_panel_stay(browser: &Browser) {
    let harness = visit(browser, members()).await;
    browser.run::<()>("document.querySelector('#counts button').focus()").await;
    harness.say(status("quickwit-searcher-3", "dead", 0, "its port is closed"));
    browser.until_verdict("quickwit-searcher-3 is dead").await;
    assert_eq!(browser.text(":focus").await, "34 alive");

    let changing_details = "const plainFetch = fetch.bind(window);
        window.fetch = async (path, options) => {
            const response = await plainFetch(path, options);
            if (!path.includes('/nodes/')) return response;
            const member = await response.json();
            member.max_version = member.keys.counter = `update ${window.update}`;
            return Response.json(member);
        };
        window.update = 0";
    browser.run::<()>(changing_details).await;
    browser.click("#missing button").await;
    until_text(browser, "#details", "update 0").await;

    for (update, text) in [(1, "10.42.17.103:7280"), (2, "READY")] {
        let select = format!(
            "const values = [...document.querySelectorAll('#details dd')];
            getSelection().selectAllChildren(values.find(it => it.textContent === '{text}'));
            window.update = {update}"
        );
        browser.run::<()>(&select).await;
        tick(browser, &harness, update).await;
        until_text(browser, "#details", &format!("update {update}")).await;
        assert_eq!(browser.run::<String>("return getSelection().toString()").await, text);
    }

    let is_open = "return document.getElementById('details').open";
    browser.click_at([1_270.0, 790.0], 1).await;
    assert!(browser.run::<bool>(is_open).await, "a click on its blank part closes the panel");
    browser.click_at([10.0, 400.0], 1).await;
    assert!(!browser.run::<bool>(is_open).await, "a click beside the panel does not close it");
}

async fn times_count_only_while_the_page_is_live(browser: &Browser) {
    const FIVE_HOURS: u64 = 19_000;

    let harness = visit(browser, members()).await;
    let set_clock = |seconds_ago| {
        let traffic = traffic(seconds_ago, 0, json!({}));
        harness.say(json!({ "type": "vitals", "silent": {}, "traffic": traffic }));
    };
    let all_match = |pattern| {
        let times = "['#calm', '.row.dead .state', '#details-state']";
        format!("{times}.every(time => {pattern}.test(document.querySelector(time)?.textContent))")
    };

    set_clock(FIVE_HOURS);
    let since = at(FIVE_HOURS);
    harness.say(json!({ "type": "history", "since": since, "timeline": [], "traffic": [] }));
    harness.say(status(BUSY, "dead", FIVE_HOURS, "its port is closed"));
    browser.until("document.querySelector('.row.dead')").await;
    browser.run::<()>("document.querySelector('.row.dead').click()").await;
    browser.until(&all_match(r"/for \d+\s(s|min)/")).await;
    set_clock(0);
    browser.until(&all_match(r"/for 5\sh/")).await;

    let time_out = "window.fetch = () => Promise.reject(new DOMException('', 'TimeoutError'))";
    browser.run::<()>(time_out).await;
    drop(harness);
    until_text(browser, "#link", "lost").await;
    browser.run::<()>("const later = Date.now() + 86_400_000; Date.now = () => later").await;
    until_text(browser, "#link", "lost 24 h ago").await;
    browser.show("light", 1_270, 800).await;
    next_frame(browser).await;
    assert!(browser.run::<bool>(&format!("return {}", all_match(r"/for 5\sh/"))).await);
}

async fn the_panel_of_a_removed_node_requests_nothing(browser: &Browser) {
    let harness = visit(browser, members()).await;
    harness.say(json!({
        "type": "timeline", "at": at(0), "level": "info", "node_id": "gone", "text": "removed",
    }));
    browser.until("document.querySelector('#timeline button')").await;
    browser.click("#timeline button").await;
    tick(browser, &harness, 1).await;
    tick(browser, &harness, 2).await;

    let requests = "return performance.getEntriesByType('resource')
        .map(request => request.name).filter(name => name.includes('/nodes/'))";
    assert_eq!(browser.run::<Vec<String>>(requests).await, [""; 0]);
    assert!(browser.text("#details-body").await.contains("removed"));
}

async fn special_names_and_single_nodes_are_put_into_words(browser: &Browser) {
    let own = certified(node("a", "10.0.0.1", "x"), 9, &[("3F:2A", "CN=ca")]);
    let others = [node("constructor", "10.0.0.2", "x"), node("b", "10.0.0.3", "x")];
    let harness = visit(browser, [&[own][..], &others].concat()).await;
    harness.say(json!({
        "type": "key_set", "node_id": "a", "key": "__proto__", "value": "v", "version": 13,
    }));
    harness.say(status("b", "left", 600, "left gracefully"));
    tick(browser, &harness, 1).await;
    browser.run::<()>("document.getElementById('node-b').click()").await;

    for (id, expected) in [
        ("node-a", "__proto__=v"),
        ("node-constructor", "on time"),
        ("rejected", "certificates: wrong secret"),
    ] {
        let text = browser.text(&format!("#{id}")).await;
        assert!(text.contains(expected), "#{id}: {text}");
    }
    assert_eq!(browser.text("#details-state").await, "left gracefully 10 min ago");
}

async fn the_wording_of_a_reason_does_not_matter(browser: &Browser) {
    let members = ["a", "b", "c"].map(|name| node(name, "10.0.0.1", "x"));
    let harness = visit(browser, members.into()).await;
    for (name, cause) in [("b", "left"), ("c", "port_closed")] {
        let mut event = status(name, "scheduled_for_deletion", 0, "in other words");
        event["cause"] = json!(cause);
        harness.say(event);
    }

    until_text(browser, "#node-b.left", "left gracefully").await;
    until_text(browser, "#node-c.dead .silence", "port closed").await;
}
