//! A browser on the page of a running demo.

use std::ops::Deref;

use serde_json::json;

use crate::chromium::Browser;
use crate::demo::Demo;
use crate::process::chitchat;

pub(crate) const ALL: [&str; 6] = ["node-1", "node-2", "node-3", "node-4", "node-5", "node-6"];

pub(crate) struct Visit {
    pub(crate) browser: Browser,
    pub(crate) demo: Demo,
}

impl Deref for Visit {
    type Target = Browser;

    fn deref(&self) -> &Browser {
        &self.browser
    }
}

impl Visit {
    /// `None` if there is no browser.
    pub(crate) async fn start() -> Option<Visit> {
        Visit::start_with(&[]).await
    }

    pub(crate) async fn start_with(flags: &[&str]) -> Option<Visit> {
        let browser = Browser::start().await?;
        let demo = Demo::start_with(chitchat(["demo", "--no-browser"]).args(flags));
        browser.show("light", 1_280, 810).await;
        let visit = Visit { browser, demo };
        visit.reduce_motion().await;
        visit.open(&format!("{}/#token={}", visit.demo.url, visit.demo.token)).await;
        visit.until_all_agree().await;
        Some(visit)
    }

    /// Without a GPU, animations take CPU time from other tests. `show` undoes this.
    pub(crate) async fn reduce_motion(&self) {
        let media =
            json!({ "features": [{ "name": "prefers-reduced-motion", "value": "reduce" }] });
        self.send_to_browser("Emulation.setEmulatedMedia", media).await;
    }

    pub(crate) async fn until_all_agree(&self) {
        self.until_count(".card .mark.alive", ALL.len() * ALL.len()).await;
        self.until_verdict("All 6 nodes agree").await;
    }

    pub(crate) async fn until_count(&self, selector: &str, count: usize) {
        self.until(&format!("document.querySelectorAll('{selector}').length === {count}")).await;
    }

    pub(crate) async fn until_text(&self, selector: &str, text: &str) {
        let content = format!("document.querySelector('{selector}')?.textContent");
        self.until(&format!("{content}?.includes({})", json!(text))).await;
    }

    /// Waits until the cards of exactly these nodes have a text in one row.
    pub(crate) async fn until_shown_by(&self, nodes: &[&str], row: &str, text: &str) {
        self.until(&format!(
            "[...document.querySelectorAll('.card')]
                .filter(card => card.querySelector('.{row}').textContent.includes({}))
                .map(card => card.id).join() === '{}'",
            json!(text),
            nodes.join(",")
        ))
        .await;
    }

    /// Scrolls first, because the browser would click an element that is behind the caption.
    pub(crate) async fn click(&self, selector: &str) {
        let element = format!("document.querySelector({})", json!(selector));
        self.run::<()>(&format!("{element}.scrollIntoView({{ block: 'nearest' }})")).await;
        self.browser.click(selector).await;
    }

    pub(crate) async fn double_click(&self, selector: &str) {
        let centre = format!(
            "const box = document.querySelector('{selector}').getBoundingClientRect();
            return [box.x + box.width / 2, box.y + box.height / 2]"
        );
        let centre = self.run(&centre).await;
        self.click_at(centre, 1).await;
        self.click_at(centre, 2).await;
    }

    pub(crate) async fn fill(&self, selector: &str, text: &str) {
        self.run::<()>(&format!("document.querySelector('{selector}').value = ''")).await;
        self.send_keys(selector, text).await;
    }

    pub(crate) async fn write(&self, node: &str, value: &str) {
        self.click(&format!("#disc-{node}")).await;
        self.fill("#value", value).await;
        self.click("#write button").await;
    }

    pub(crate) async fn press(&self, label: &str, node: &str) {
        let button = format!(r#"[aria-label="{label} {node}"][aria-disabled=false]"#);
        self.until_count(&button, 1).await;
        self.click(&button).await;
    }

    /// Types into whatever has the focus.
    pub(crate) async fn type_keys(&self, keys: &str) {
        self.send_keys(":focus", keys).await;
    }

    /// The place and size of all that can be clicked.
    pub(crate) async fn layout(&self) -> Vec<[i32; 4]> {
        self.run(
            "return [...document.querySelectorAll('a, button, input, select, .card, #graph')]
                .map(element => element.getBoundingClientRect())
                .map(box => [box.x + scrollX, box.y + scrollY, box.width, box.height])
                .map(numbers => numbers.map(Math.round))",
        )
        .await
    }
}
