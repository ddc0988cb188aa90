//! What scripts read from a pipe.

use crate::agent::Agent;
use crate::process::{Running, chitchat};

#[test]
fn values_with_control_characters_arrive_unchanged() {
    let agent = Agent::start("a", &[]);
    let value: String =
        ('\u{1}'..='\u{ff}').chain("\u{1b}[32m\u{202e}\u{1b}]rest".chars()).collect();
    agent.run(&["set", "k", &value]).success();
    agent.run(&["broadcast", "t", &value]).success();

    assert_eq!(agent.run(&["get", "k"]).success(), format!("{value}\n"));
    assert_eq!(agent.run(&["get", "k", "--json"]).json()["value"], value);
    assert_eq!(agent.keys_of("a")["k"], value);

    let watch = |args: &[&str]| Running::start(chitchat(args).arg("--socket").arg(agent.socket()));
    let mut keys = watch(&["watch"]);
    keys.line();
    assert_eq!(keys.json_line()["keys"]["k"], value);
    assert_eq!(watch(&["watch", "--topic=t"]).json_line()["text"], value);
}
