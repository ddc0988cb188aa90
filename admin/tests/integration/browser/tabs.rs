//! The page in a hidden tab, and in many tabs.

use chitchat_test_support::size::skips_in_quick_run;

use crate::browser::chromium::Browser;
use crate::browser::process::{ERRORS_OF_A_KILL, Process};

/// Waits until the tab has this headline in its title, and an icon of this colour.
async fn until_tab_shows(browser: &Browser, verdict: &str, colour: &str) {
    let icon = "document.getElementById('icon').href";
    let shows = format!("document.title.startsWith('{verdict}') && {icon}.includes('{colour}')");
    browser.until(&shows).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_title_and_the_icon_of_a_hidden_tab_change() {
    let Some(browser) = Browser::start().await else { return };
    let a = Process::first("a");
    let [_b, c] = ["b", "c"].map(|name| Process::start(name, a.addr));
    browser.open(&format!("http://{}/", a.page)).await;
    until_tab_shows(&browser, "All 3 nodes are alive", "1a9c60").await;
    browser.hide_tab().await;
    browser.until("document.hidden").await;

    drop(c);
    until_tab_shows(&browser, "c is dead", "e0372d").await;
    drop(a);
    until_tab_shows(&browser, "No connection to a", "d9920a").await;

    assert!(browser.run::<bool>("return document.hidden").await);
    browser.end(&ERRORS_OF_A_KILL).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tab_says_that_too_many_are_open_and_recovers_when_one_is_closed() {
    if skips_in_quick_run() {
        return;
    }

    let Some(browser) = Browser::start().await else { return };
    let a = Process::first("a");
    for _ in 0..6 {
        browser.new_tab().await;
        browser.open(&format!("http://{}/", a.page)).await;
        browser.until("document.getElementById('link').textContent === 'live'").await;
    }

    browser.until("document.getElementById('problems').textContent.includes('six tabs')").await;
    browser.close_tab().await;
    browser.until_verdict("This node is alone").await;
    browser.end(&[]).await;
}
