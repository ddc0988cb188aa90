//! The few commands of [WebDriver](https://www.w3.org/TR/webdriver2/) that the tests need. Client
//! libraries bring dozens of crates, which a first build would compile for these tests alone.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chitchat_test_support::wait::BLOCKING_LIMIT;
use http_body_util::BodyExt;
use hyper::client::conn::http1::handshake;
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Special keys for [`Session::send_keys`].
pub(crate) const END: &str = "\u{E010}";
pub(crate) const ENTER: &str = "\u{E007}";
pub(crate) const ESCAPE: &str = "\u{E00C}";

/// The key of an element's id in every response.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// A running browser.
pub(crate) struct Session {
    port: u16,
    /// `/session/` and the id.
    path: String,
}

/// Sends a command, and returns its result or the message of the error.
async fn send(port: u16, method: Method, path: &str, body: &Value) -> Result<Value, String> {
    let stream = TcpStream::connect(("127.0.0.1", port)).await.expect("chromedriver is running");
    let (mut sender, connection) = handshake(TokioIo::new(stream)).await.expect("it speaks HTTP");
    tokio::spawn(connection);
    let request = Request::builder().method(method).uri(path).header("host", "localhost");
    let response = sender.send_request(request.body(body.to_string()).expect("a request"));
    let response =
        timeout(BLOCKING_LIMIT, response).await.map_err(|_| "timed out")?.expect("a response");
    let is_success = response.status().is_success();
    let body = response.into_body().collect().await.expect("all of it").to_bytes();
    let value = serde_json::from_slice::<Value>(&body).expect("JSON")["value"].take();
    if is_success { Ok(value) } else { Err(format!("{}: {}", value["error"], value["message"])) }
}

impl Session {
    /// Starts a browser with these flags.
    pub(crate) async fn start(port: u16, flags: &[String]) -> Self {
        // Opens a blank page, because the default one doubles the CPU time of a start.
        let prefs =
            json!({ "session.restore_on_startup": 4, "session.startup_urls": ["about:blank"] });
        let wanted = json!({
            "browserName": "chrome",
            "goog:chromeOptions": { "args": flags, "prefs": prefs },
            "goog:loggingPrefs": { "browser": "ALL" },
        });
        let wanted = json!({ "capabilities": { "alwaysMatch": wanted } });
        let started = send(port, Method::POST, "/session", &wanted).await;
        let started = started.unwrap_or_else(|error| panic!("the browser does not start: {error}"));
        let id = started["sessionId"].as_str().expect("an id");
        Self { port, path: format!("/session/{id}") }
    }

    async fn post(&self, command: &str, parameters: Value) -> Value {
        let path = format!("{}/{command}", self.path);
        let result = send(self.port, Method::POST, &path, &parameters).await;
        result.unwrap_or_else(|error| panic!("{command} {parameters}: {error}"))
    }

    pub(crate) async fn open(&self, url: &str) {
        self.post("url", json!({ "url": url })).await;
    }

    /// Opens an empty tab, which gets all further commands.
    pub(crate) async fn new_tab(&self) {
        let tab = self.post("window/new", json!({ "type": "tab" })).await;
        self.post("window", json!({ "handle": tab["handle"] })).await;
    }

    /// Closes the current tab. Further commands go to another one that shows the same address.
    pub(crate) async fn close_tab(&self) {
        let url: String = self.run("return location.href").await;
        let path = format!("{}/window", self.path);
        let others = send(self.port, Method::DELETE, &path, &json!({})).await.expect("it closes");

        for handle in others.as_array().expect("a list") {
            self.post("window", json!({ "handle": handle })).await;
            if self.run::<String>("return location.href").await == url {
                return;
            }
        }
        panic!("no other tab shows {url}");
    }

    /// Covers the current tab with an empty one. Further commands still go to the hidden tab.
    pub(crate) async fn hide_tab(&self) {
        self.send_to_browser("Target.createTarget", json!({ "url": "about:blank" })).await;
    }

    /// Runs the body of a function, and returns its result.
    pub(crate) async fn run<T: DeserializeOwned>(&self, script: &str) -> T {
        self.try_run(script).await.unwrap_or_else(|error| panic!("{script}: {error}"))
    }

    /// Like [`run`](Self::run), but returns the message of an error.
    pub(crate) async fn try_run<T: DeserializeOwned>(&self, script: &str) -> Result<T, String> {
        let path = format!("{}/execute/sync", self.path);
        let parameters = json!({ "script": script, "args": [] });
        let result = send(self.port, Method::POST, &path, &parameters).await?;
        serde_json::from_value(result).map_err(|error| error.to_string())
    }

    /// Sends a command to the first element that matches a selector. Again if the page has replaced
    /// that element meanwhile.
    async fn to_element(
        &self,
        selector: &str,
        method: Method,
        command: &str,
        parameters: Value,
    ) -> Value {
        loop {
            let query = json!({ "using": "css selector", "value": selector });
            let found = self.post("element", query).await;
            let element = found[ELEMENT].as_str().expect("an id");
            let path = format!("{}/element/{element}/{command}", self.path);
            match send(self.port, method.clone(), &path, &parameters).await {
                Ok(result) => return result,
                Err(error) if error.contains("stale element reference") => {}
                Err(error) => panic!("{command} {selector}: {error}"),
            }
        }
    }

    pub(crate) async fn click(&self, selector: &str) {
        self.to_element(selector, Method::POST, "click", json!({})).await;
    }

    /// Clicks a point of the window. `count` is 2 for the second half of a double click, which
    /// WebDriver's own actions would derive from their timing.
    pub(crate) async fn click_at(&self, [x, y]: [f64; 2], count: u8) {
        for step in ["mousePressed", "mouseReleased"] {
            let event =
                json!({ "type": step, "x": x, "y": y, "button": "left", "clickCount": count });
            self.send_to_browser("Input.dispatchMouseEvent", event).await;
        }
    }

    pub(crate) async fn send_keys(&self, selector: &str, keys: &str) {
        self.to_element(selector, Method::POST, "value", json!({ "text": keys })).await;
    }

    /// The visible text of the first element that matches a selector.
    pub(crate) async fn text(&self, selector: &str) -> String {
        let text = self.to_element(selector, Method::GET, "text", json!({})).await;
        text.as_str().expect("a text").to_owned()
    }

    /// Sends a command of the browser's own protocol, such as `Emulation.setEmulatedMedia`.
    pub(crate) async fn send_to_browser(&self, command: &str, parameters: Value) {
        self.post("goog/cdp/execute", json!({ "cmd": command, "params": parameters })).await;
    }

    /// What was written to the console since the last call.
    pub(crate) async fn log(&self) -> Vec<String> {
        let log = self.post("se/log", json!({ "type": "browser" })).await;
        let lines = log.as_array().expect("a list").iter();
        lines.map(|line| format!("{}: {}", line["level"], line["message"])).collect()
    }

    /// A picture of the visible part of the page, as PNG.
    pub(crate) async fn screenshot(&self) -> Vec<u8> {
        let path = format!("{}/screenshot", self.path);
        let picture = send(self.port, Method::GET, &path, &json!({})).await.expect("a picture");
        BASE64_STANDARD.decode(picture.as_str().expect("a text")).expect("base64")
    }

    pub(crate) async fn end(self) {
        send(self.port, Method::DELETE, &self.path, &json!({})).await.expect("the browser ends");
    }
}
