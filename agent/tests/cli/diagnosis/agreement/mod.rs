//! The live page, `doctor`, `members` and `ready --json` display the same verdict.

mod agents;
mod displays;
mod files;
mod in_memory;
mod seeds;

use std::collections::BTreeSet;

use chitchat_test_support::size::is_full_run;
use serde_json::Value;

use self::displays::Displays;

const OPENAPI: &str = include_str!("../../../../../admin/openapi.json");

/// The variants of an enum of the API, except the one for later versions.
fn variants(name: &str) -> BTreeSet<String> {
    let api: Value = serde_json::from_str(OPENAPI).expect("JSON");
    let variants = api["components"]["schemas"][name]["enum"].clone();
    let mut variants: BTreeSet<String> = serde_json::from_value(variants).expect("an enum");
    variants.remove("other");
    variants
}

/// In one browser, because each is expensive. The quick run only has the cases with real agents.
#[tokio::test]
async fn all_displays_agree_on_each_problem_and_on_each_cause_of_a_status() {
    let mut displays = Displays::start().await;

    agents::check(&mut displays).await;
    files::check(&mut displays).await;
    seeds::check(&mut displays).await;
    if is_full_run() {
        in_memory::check(&mut displays).await;
        assert_eq!(displays.problems, variants("ProblemKind"));
        assert_eq!(displays.causes, variants("StatusCause"));
    }
    displays.end().await;
}
