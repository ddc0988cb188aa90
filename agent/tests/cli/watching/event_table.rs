//! A client that does only what the table of events in docs/agent.md says.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::agent::{Agent, detecting};
use crate::process::{Running, chitchat};

/// The instruction for each type of event.
fn table() -> BTreeMap<&'static str, &'static str> {
    let manual = include_str!("../../../../docs/agent.md");
    let (_, table) = manual.split_once("| what a client does |\n").expect("the table");

    let mut instructions = BTreeMap::new();
    for row in table.lines().skip(1).take_while(|row| !row.is_empty()) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        instructions.extend(cells[1].split(", ").map(|name| (name.trim_matches('`'), cells[3])));
    }
    instructions
}

fn text(value: &Value) -> &str {
    value.as_str().expect("text")
}

/// The fields of members that events keep up to date.
fn tracked<'a>(members: impl IntoIterator<Item = &'a Value>) -> BTreeSet<String> {
    let fields = ["node_id", "generation_id", "status", "addrs", "certificate", "keys"];
    members
        .into_iter()
        .map(|member| json!(fields.map(|field| &member[field])).to_string())
        .collect()
}

struct Client {
    watch: Running,
    members: BTreeMap<String, Value>,
}

impl Client {
    fn apply(&mut self, event: &Value) {
        let id = event["node_id"].as_str().unwrap_or_default();
        let member = self.members.get_mut(id);
        match (table()[text(&event["type"])], member) {
            ("discard all members", _) => self.members.clear(),
            ("store the member, with its `status` and `keys`", None) => {
                self.members.insert(id.to_owned(), event.clone());
            }
            ("discard the member and its keys", Some(_)) => drop(self.members.remove(id)),
            ("set `key` to `value`", Some(member)) => {
                member["keys"][text(&event["key"])] = event["value"].clone();
            }
            ("delete `key`", Some(member)) => {
                member["keys"].as_object_mut().expect("keys").remove(text(&event["key"]));
            }
            ("use the copy" | "nothing", _) => {}
            (update, member) => {
                let field = update.strip_prefix("update ").expect(update).trim_matches('`');
                member.expect("a member")[field] = event[field].clone();
            }
        }
    }

    /// Applies events until the copy equals the agent's state.
    #[track_caller]
    fn catch_up(&mut self, agent: &Agent) {
        loop {
            let state = agent.run(&["members", "--json"]).json();
            let expected = tracked(state["nodes"].as_array().expect("members"));
            if tracked(self.members.values()) == expected {
                return;
            }

            let event = self.watch.json_line();
            self.apply(&event);
        }
    }
}

#[test]
fn the_table_lists_every_type_of_event() {
    let api = include_str!("../../../../admin/openapi.json");
    let api: Value = serde_json::from_str(api).expect("JSON");
    let events = api["components"]["schemas"]["WatchEvent"]["oneOf"].as_array().expect("events");

    let types = events.iter().map(|event| {
        let tagged = event.pointer("/allOf/1").unwrap_or(event);
        text(&tagged["properties"]["type"]["enum"][0])
    });

    assert_eq!(types.collect::<BTreeSet<_>>(), table().into_keys().collect());
}

#[test]
fn a_client_of_the_table_follows_a_crash_a_restart_and_a_removal() {
    let a = Agent::start("a", &[&detecting()]);
    let start_b = |key| Agent::start("b", &["--seeds", a.addr(), "--key", key]);
    let watch = Running::start(chitchat(["watch", "--skip-renewals", "--socket"]).arg(a.socket()));
    let mut client = Client { watch, members: BTreeMap::new() };
    let mut follow = |field: &str, value: Value| {
        a.until(&["members", "--json"], |members| {
            let mut members = members["nodes"].as_array().expect("members").iter();
            members.find(|member| member["node_id"] == "b").unwrap_or(&Value::Null)[field] == value
        });
        client.catch_up(&a);
    };

    let b = start_b("web/1=up");
    follow("keys", json!({"web/1": "up"}));
    b.run(&["set", "web/2=up", "--delete", "web/1"]).success();
    follow("keys", json!({"web/2": "up"}));

    drop(b);
    follow("status", json!("dead"));
    let b = start_b("web/3=up");
    follow("keys", json!({"web/3": "up"}));

    drop(b);
    follow("status", json!("dead"));
    a.run(&["forget", "b"]).success();
    follow("node_id", Value::Null);
}
