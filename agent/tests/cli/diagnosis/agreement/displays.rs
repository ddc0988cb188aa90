//! Reads a node's verdict in every place that displays it, and compares them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use chitchat_admin::api::{Node, NodeCondition, Nodes, Status, StatusCause};
use chitchat_test_support::wait::BLOCKING_LIMIT;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::chromium::Browser;
use crate::process::{Ended, chitchat, run};

/// Where a node serves its page, and the flag with which commands reach it.
pub(super) struct Server {
    pub(super) url: String,
    pub(super) flag: String,
}

impl Server {
    /// Other nodes keep running in the meantime.
    pub(super) async fn run(&self, args: &[&str]) -> Ended {
        let mut command = chitchat(args);
        command.arg(&self.flag);
        spawn_blocking(move || run(&mut command)).await.expect("it ends")
    }

    /// Waits until the condition that the page reads contains `text`, and returns it in lower case.
    async fn condition_with(&self, text: &str) -> String {
        let over_http = Server { url: self.url.clone(), flag: format!("--url={}", self.url) };
        let begin = Instant::now();
        loop {
            let condition = over_http.run(&["ready", "--json"]).await.out.to_lowercase();
            if condition.contains(text) {
                return condition;
            }
            assert!(begin.elapsed() < BLOCKING_LIMIT, "no {text:?} in {condition}");
            sleep(Duration::from_millis(300)).await;
        }
    }
}

/// What a verdict must contain.
pub(super) struct Expected<'a> {
    pub(super) is_ready: bool,
    pub(super) problem: Option<&'a str>,
    /// The causes of the statuses of these members.
    pub(super) causes: &'a [(&'a str, &'a str)],
}

pub(super) struct Displays {
    /// Without one, the commands are still compared.
    browser: Option<Browser>,
    /// The kinds of problems, and the causes, on which all displays have agreed.
    pub(super) problems: BTreeSet<String>,
    pub(super) causes: BTreeSet<String>,
}

impl Displays {
    pub(super) async fn start() -> Displays {
        let browser = Browser::start().await;
        Displays { browser, problems: BTreeSet::new(), causes: BTreeSet::new() }
    }

    pub(super) async fn end(self) {
        if let Some(browser) = self.browser {
            browser.end(&[]).await;
        }
    }

    /// Waits until the verdict is as expected, and every display shows all of it.
    pub(super) async fn agree(&mut self, server: &Server, expected: Expected<'_>) {
        self.open(&server.url).await;
        self.converge(server, expected).await;
        // The page would log errors once the node has stopped.
        self.open("about:blank").await;
    }

    async fn open(&self, url: &str) {
        if let Some(browser) = &self.browser {
            browser.open(url).await;
        }
    }

    async fn converge(&mut self, server: &Server, expected: Expected<'_>) {
        let begin = Instant::now();
        while let Err(difference) = self.compare(server, &expected).await {
            assert!(begin.elapsed() < BLOCKING_LIMIT, "{:?}: {difference}", expected.problem);
            sleep(Duration::from_millis(300)).await;
        }
        self.problems.extend(expected.problem.map(str::to_owned));
        self.causes.extend(expected.causes.iter().map(|(_, cause)| (*cause).to_owned()));
    }

    /// Waits until the page and `doctor` both name the `cause` of a problem, after which the node must
    /// still be ready. The page must show none of the `private` texts.
    pub(super) async fn name(
        &mut self,
        server: &Server,
        problem: &str,
        cause: &str,
        private: &[&str],
    ) {
        // Before `doctor`, which makes an agent check its files.
        let condition = server.condition_with(cause).await;
        assert!(private.iter().all(|text| !condition.contains(text)), "{condition}");
        if let Some(browser) = &self.browser {
            browser.open(&server.url).await;
            let headline = "document.getElementById('headline').textContent.toLowerCase()";
            browser.until(&format!("{headline}.includes({})", json!(cause))).await;
        }

        let expected = Expected { is_ready: true, problem: Some(problem), causes: &[] };
        self.converge(server, expected).await;
        self.open("about:blank").await;

        let doctor = server.run(&["doctor"]).await.out;
        assert_eq!(doctor.to_lowercase().matches(cause).count(), 1, "{cause}: {doctor}");
        assert!(!doctor.contains("not usable (cannot use the state directory"), "{doctor}");
    }

    /// Waits until the node has no problem, and neither `doctor` nor any part of the page names `cause`.
    pub(super) async fn stop_naming(&mut self, server: &Server, cause: &str) {
        let doctor = server.run(&["doctor"]).await.out;
        assert!(!doctor.to_lowercase().contains(cause), "{cause}: {doctor}");

        self.open(&server.url).await;
        self.converge(server, Expected { is_ready: true, problem: None, causes: &[] }).await;
        if let Some(browser) = &self.browser {
            browser.until("document.getElementById('headline').matches('.good')").await;
            // The history can be empty, because discovering older members is no event.
            browser.until("document.querySelector('#timeline li, #calm:not([hidden])')").await;
            let page: String = browser.run("return document.body.textContent.toLowerCase()").await;
            assert!(!page.contains(cause), "{cause}: {page}");
            browser.open("about:blank").await;
        }
    }

    async fn compare(&self, server: &Server, expected: &Expected<'_>) -> Result<(), String> {
        let verdict = Verdict::read(server, expected).await?;
        // Before `doctor`, which makes an agent check its files.
        if let Some(browser) = &self.browser {
            verdict.compare_page(browser).await?;
        }
        verdict.compare_members(server).await?;
        verdict.compare_doctor(server).await
    }
}

/// What `ready --json` and `members --json` print.
struct Verdict {
    condition: NodeCondition,
    absent: Vec<Node>,
}

impl Verdict {
    async fn read(server: &Server, expected: &Expected<'_>) -> Result<Verdict, String> {
        let ready = server.run(&["ready", "--json"]).await;
        let condition: NodeCondition = serde_json::from_str(&ready.out).expect("a condition");
        assert_eq!(ready.code, Some(i32::from(!condition.ready)), "{ready:?}");
        let kinds = Vec::from_iter(condition.problems.iter().map(|problem| json!(problem.kind)));
        let has_problem =
            expected.problem.map_or(kinds.is_empty(), |it| kinds.contains(&json!(it)));
        require(has_problem && condition.ready == expected.is_ready, "ready", &ready.out)?;

        let members = server.run(&["members", "--json", "--no-wait"]).await.success();
        let Nodes { nodes: mut absent, .. } = serde_json::from_str(&members).expect("nodes");
        absent.retain(|node| node.status != Status::Alive);
        let has_cause = |(node_id, cause): &(&str, &str)| {
            absent.iter().any(|node| node.node_id == *node_id && json!(node.cause) == *cause)
        };
        require(expected.causes.iter().all(has_cause), "members --json", &members)?;

        Ok(Verdict { condition, absent })
    }

    /// Whether a text has the reason and the remedy of each problem. Their details contain times.
    fn has_problems(&self, text: &str) -> bool {
        let text = text.to_lowercase();
        let mut parts = self.condition.problems.iter().flat_map(|it| [&it.reason, &it.remedy]);
        parts.all(|part| text.contains(&part.to_lowercase()))
    }

    async fn compare_page(&self, browser: &Browser) -> Result<(), String> {
        let read = "const headline = document.getElementById('headline');
            const rows = [...document.querySelectorAll('.row')].map(row => [row.id, row.textContent]);
            return [headline.className, headline.textContent, Object.fromEntries(rows)]";
        let (level, headline, rows): (String, String, Value) = browser.run(read).await;

        let hides_problem = level.contains("good") && !self.condition.problems.is_empty();
        require(self.has_problems(&headline) && !hides_problem, "the headline", &headline)?;
        for node in &self.absent {
            let row = rows[format!("node-{}", node.node_id)].as_str().unwrap_or_default();
            require(row.contains(reason(node)), "a row", row)?;
        }
        Ok(())
    }

    async fn compare_members(&self, server: &Server) -> Result<(), String> {
        let table = server.run(&["members"]).await;
        let count = table.err.matches("warning: ").count();
        let has_only_problems = count == self.condition.problems.len();
        require(self.has_problems(&table.err) && has_only_problems, "members", &table.err)?;

        for node in &self.absent {
            let row = table.out.lines().find(|row| row.starts_with(&format!("{} ", node.node_id)));
            let is_rejected = row.is_some_and(|row| row.contains("(rejected)"));
            require(
                is_rejected == (node.cause == Some(StatusCause::Rejected)),
                "a row",
                &table.out,
            )?;

            let details = server.run(&["members", &node.node_id]).await.success();
            require(details.contains(reason(node)), "members NAME", &details)?;
        }
        Ok(())
    }

    async fn compare_doctor(&self, server: &Server) -> Result<(), String> {
        let doctor = server.run(&["doctor"]).await.out;
        require(self.has_problems(&doctor), "doctor", &doctor)?;

        // A leave needs no attention, and a duplicate id is among the problems.
        for node in &self.absent {
            let line =
                doctor.lines().find(|it| it.contains(&format!("{:?} has been", node.node_id)));
            let is_named = line.is_some_and(|line| line.contains(reason(node)));
            require(is_named == (node.status == Status::Dead), "doctor", &doctor)?;
        }
        Ok(())
    }
}

fn reason(node: &Node) -> &str {
    node.reason.as_deref().expect("a reason")
}

fn require(agrees: bool, display: &str, shown: &str) -> Result<(), String> {
    if agrees { Ok(()) } else { Err(format!("{display} shows: {shown}")) }
}
