//! The manual's recipes for retrying on the next node, and for stopping one.

#[path = "../../../../examples/sharded_store/drain.rs"]
mod drain;
mod recipe;

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::routing::post;
use chitchat::testing::{TestNode, for_each_seed};
use chitchat_test_support::size::quick_or_full;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::service::{API, ROUND_TRIP, SECOND, builder};

#[test]
fn the_manual_shows_the_recipe_that_is_tested() {
    assert!(include_str!("../../../../docs/calls.md").contains(include_str!("recipe.rs")));
}

#[test]
fn a_rolling_restart_under_load_fails_no_call_and_repeats_none() {
    for_each_seed(quick_or_full(2, 50), async |seed| {
        let jobs = Arc::<Mutex<Vec<u32>>>::default();
        let done = Arc::clone(&jobs);
        let application = move |node: &TestNode| serve_until_stopped(node, Arc::clone(&done));
        let mut cluster = builder(seed, 4).start_with(application).await;
        cluster.until_converged().await;

        let (node, client) = (cluster.node(0).clone(), cluster.node(0).http_client(API));
        let load = tokio::spawn(async move {
            let mut calls = JoinSet::new();
            for job in 0..1_500_u32 {
                let (node, client, job) = (node.clone(), client.clone(), job.to_string());
                calls.spawn(async move {
                    recipe::call_owner(&node, &client, &job, job.clone().into()).await
                });
                sleep(ROUND_TRIP / 3).await;
            }
            calls.join_all().await
        });

        for node in 1..4 {
            cluster.run_for(SECOND).await;
            cluster.leave(node).await;
            cluster.restart(node).await;
            cluster.until_converged().await;
        }
        assert!(!load.is_finished());

        for reply in load.await.unwrap() {
            assert_eq!(reply.unwrap().status(), 200);
        }
        jobs.lock().unwrap().sort_unstable();
        assert!(jobs.lock().unwrap().iter().copied().eq(0..1_500));
    });
}

fn serve_until_stopped(node: &TestNode, jobs: Arc<Mutex<Vec<u32>>>) {
    let run = async move |job: String| {
        jobs.lock().unwrap().push(job.parse().unwrap());
        sleep(ROUND_TRIP * 4).await;
    };
    let server = node.handle().serve(API, Router::new().route("/jobs", post(run))).unwrap();

    let (handle, stopping) = (node.handle().clone(), node.stopping());
    node.spawn(async move {
        stopping.await;
        let finish_requests = async { assert!(server.drain(SECOND * 10).await) };
        drain::drain_and_leave(&handle, finish_requests).await.unwrap();
    });
}
