//! A drain finishes the open requests, and turns the others away unsent.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Path;
use axum::routing::get;
use futures_util::future::join_all;
use hyper_util::client::legacy;
use hyper_util::rt::TokioExecutor;
use tokio::time::sleep;

use crate::service::*;

async fn drain(pair: &mut Pair, timeout: Duration) -> (bool, Duration) {
    timed(pair.server.take().unwrap().drain(timeout)).await
}

#[test]
fn a_response_survives_the_shutdown_that_follows_a_drain() {
    with_pair(async |mut pair| {
        let calls = [request("/sleep/3000"), download(5)].map(|it| fetch(&pair.client, it));
        let calls = tokio::spawn(join_all(calls));
        sleep(ROUND_TRIP).await;

        assert!(drain(&mut pair, Duration::MAX).await.0);
        pair.cluster.leave(1).await;
        let lens: Vec<_> = calls.await.unwrap().into_iter().map(Result::unwrap).collect();
        assert_eq!(lens, [0, 5 * MIB]);
    });
}

#[test]
fn a_drain_ends_despite_a_watch_and_frees_the_name() {
    with_pair(async |mut pair| {
        let watch = pair.client.request(request("/watch")).await.unwrap();

        assert_eq!(drain(&mut pair, SECOND * 10).await, (false, SECOND * 10));
        read(watch.into_body()).await.unwrap_err();
        pair.cluster.node(1).serve(API, router(&pair.parked)).unwrap();
        fetch(&pair.client, request("/hello")).await.unwrap();
    });
}

#[test]
fn whenever_a_drain_begins_each_request_succeeds_or_is_not_sent() {
    for step in 0..25 {
        with_cold_pair(async |mut pair| {
            let call = |number| {
                let response = pair.client.request(upload("/count", "data"));
                tokio::spawn(async move {
                    sleep(ROUND_TRIP / 10 * number).await;
                    response.await
                })
            };
            let calls: Vec<_> = (0..60).map(call).collect();
            sleep(ROUND_TRIP / 7 * step).await;
            assert!(drain(&mut pair, SECOND * 10).await.0);

            let errors = join_all(calls).await.into_iter().filter_map(|it| it.unwrap().err());
            let errors: Vec<_> = errors.collect();
            assert!(!errors.is_empty());
            assert!(errors.iter().all(|error| !error.may_have_run()), "{errors:?}");
        });
    }
}

#[test]
fn silent_callers_hold_up_a_drain_for_at_most_2_s_and_do_not_fail_it() {
    for (timeout, expected) in [(SECOND * 10, SECOND * 2), (SECOND, SECOND)] {
        with_pair(async |mut pair| {
            let _mute = pair.cluster.node(0).connect(SERVER, API).await.unwrap();
            let http1 = legacy::Client::builder(TokioExecutor::new());
            let http1 = http1.build::<_, Body>(pair.cluster.node(0).connector(API));
            http1.request(request("/sleep/0")).await.unwrap();
            pair.cluster.crash(0);

            assert_eq!(drain(&mut pair, timeout).await, (true, expected));
        });
    }
}

#[test]
fn a_request_that_a_partition_delays_beyond_the_drain_is_known_not_to_have_run() {
    with_pair(async |mut pair| {
        pair.cluster.isolate(1);
        let call = tokio::spawn(pair.client.request(upload("/park", "")));
        assert!(drain(&mut pair, SECOND * 10).await.0);
        pair.cluster.heal();

        assert!(!call.await.unwrap().unwrap_err().may_have_run());
        assert!(pair.parked.lock().unwrap().is_empty());
    });
}

#[test]
fn a_drain_waits_for_a_request_over_http1() {
    with_cold_pair(async |mut pair| {
        let http1 = legacy::Client::builder(TokioExecutor::new());
        let http1 = http1.build::<_, Body>(pair.cluster.node(0).connector(API));
        let call = tokio::spawn(http1.request(request("/sleep/5000")));
        sleep(SECOND).await;

        assert!(drain(&mut pair, SECOND * 10).await.0);
        assert_eq!(call.await.unwrap().unwrap().status(), 200);
    });
}

#[test]
fn a_drain_fails_if_it_cuts_off_even_the_last_frame_of_a_response() {
    with_cold_pair(async |mut pair| {
        let late = async |Path(kib): Path<usize>| {
            sleep(SECOND).await;
            vec![0_u8; kib << 10]
        };
        let router = Router::new().route("/{kib}", get(late));
        pair.server = pair.cluster.node(1).serve("x", router).ok();

        // The simulated stream accepts 1,024 KiB, and one more frame.
        let client = pair.cluster.node(0).http_client("x");
        let calls = tokio::spawn(join_all(["/100", "/1004"].map(|it| fetch(&client, request(it)))));
        sleep(SECOND / 2).await;

        pair.cluster.isolate(0);
        assert!(!drain(&mut pair, SECOND * 3).await.0);
        pair.cluster.heal();
        assert!(calls.await.unwrap()[1].is_err());
    });
}
