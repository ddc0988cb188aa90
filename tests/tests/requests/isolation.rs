//! No request holds up or fails the others on its connection.

use std::assert_matches;

use axum::Router;
use axum::body::Body;
use axum::http::HeaderValue;
use axum::routing::get;
use chitchat::StreamError;
use chitchat::http::Error;
use futures_util::future::join_all;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::service::*;

#[test]
fn a_caller_that_gives_up_during_the_dial_fails_no_other() {
    with_cold_pair(async |pair| {
        tokio::spawn(timeout(ROUND_TRIP, fetch(&pair.client, request("/hello"))));
        sleep(ROUND_TRIP / 10).await;

        for reply in join_all((0..20).map(|_| fetch(&pair.client, request("/hello")))).await {
            assert_eq!(reply.unwrap(), 5);
        }
        assert_eq!(pair.streams_opened(), 1);
    });
}

#[test]
fn a_timeout_that_is_shorter_than_the_dial_fails_only_the_first_request() {
    with_cold_pair(async |pair| {
        let call = || timeout(ROUND_TRIP * 3 / 2, fetch(&pair.client, request("/hello")));
        call().await.unwrap_err();
        sleep(SECOND).await;
        assert_eq!(call().await.unwrap().unwrap(), 5);
    });
}

#[test]
fn all_requests_that_wait_for_a_dial_get_its_error() {
    with_cold_pair(async |pair| {
        let client = pair.cluster.node(0).http_client("missing");
        for reply in join_all((0..20).map(|_| client.request(request("/hello")))).await {
            assert_matches!(reply, Err(Error::Connect(StreamError::NoSuchService { .. })));
        }
    });
}

#[test]
fn requests_that_time_out_during_an_outage_fail_no_other() {
    with_pair(async |mut pair| {
        let bystander = pair.bystander().await;
        pair.cluster.isolate(1);
        let impatient = |_| timeout(SECOND, pair.client.request(request("/hello")));
        (0..5_000).map(impatient).collect::<JoinSet<_>>().join_all().await;
        pair.cluster.heal();

        bystander.await.unwrap().unwrap();
        assert_eq!(pair.streams_opened(), 1);
    });
}

#[test]
fn a_slow_reader_of_tiny_events_gets_them_all() {
    const EVENTS: usize = 20_000;
    with_pair(async |pair| {
        let events = pair.client.request(request(&format!("/chunks/{EVENTS}/3"))).await.unwrap();
        sleep(SECOND * 10).await;

        pair.expect_prompt_calls().await;
        let mut data = events.into_body().into_data_stream();
        let first = data.next().await.unwrap().unwrap().len();
        assert!(first > 1_000, "waiting events are joined, because each would cost 250 bytes");
        assert_eq!(first + read(Body::from_stream(data)).await.unwrap(), EVENTS * 3);
        assert_eq!(pair.streams_opened(), 1);
    });
}

#[test]
fn a_thousand_watches_hold_up_no_other_request() {
    with_pair(async |pair| {
        let watches = join_all((0..1_000).map(|_| pair.client.request(request("/watch")))).await;
        assert!(watches.iter().all(Result::is_ok));
        pair.expect_prompt_calls().await;
    });
}

#[test]
fn unread_responses_hold_up_no_other_and_lose_nothing() {
    with_pair(async |pair| {
        let mut unread = Vec::new();
        for _ in 0..64 {
            unread.push(pair.client.request(download(9)).await.unwrap().into_body());
            sleep(SECOND).await;
        }

        pair.expect_prompt_calls().await;
        assert_eq!(fetch(&pair.client, download(2)).await.unwrap(), 2 * MIB);
        for body in [unread.remove(63), unread.remove(0)] {
            assert_eq!(read(body).await.unwrap(), 9 * MIB);
        }
    });
}

/// `buffered` does not poll the other requests while its consumer reads a body.
#[test]
fn responses_whose_callers_are_not_polled_hold_up_no_other() {
    with_pair(async |pair| {
        let requests = futures_util::stream::iter(0..64).map(|_| pair.client.request(download(9)));
        let mut responses = requests.buffered(64);
        assert!(responses.next().now_or_never().is_none());
        sleep(SECOND * 30).await;

        pair.expect_prompt_calls().await;
        let first = responses.next().await.unwrap().unwrap();
        assert_eq!(read(first.into_body()).await.unwrap(), 9 * MIB);
    });
}

#[test]
fn unread_uploads_hold_up_no_other_and_lose_nothing() {
    with_pair(async |pair| {
        let send = |_| pair.client.request(upload("/park", large(9)));
        let _uploads: JoinSet<_> = (0..64).map(send).collect();
        sleep(SECOND * 30).await;

        pair.expect_prompt_calls().await;
        let last = pair.parked.lock().unwrap().remove(63);
        assert_eq!(read(last).await.unwrap(), 9 * MIB);
    });
}

#[test]
fn dropped_responses_return_their_window() {
    with_pair(async |pair| {
        // Together, they exceed the window of the connection.
        for _ in 0..8 {
            let _unread = pair.client.request(download(9)).await.unwrap();
            sleep(SECOND).await;
        }

        let (len, took) = timed(fetch(&pair.client, download(8))).await;
        assert_eq!(len.unwrap(), 8 * MIB);
        assert!(took < SECOND, "{took:?}");
    });
}

/// Both ends then change their windows and send pings while their streams are full.
#[test]
fn large_transfers_in_both_directions_do_not_deadlock() {
    with_pair(async |pair| {
        let echo = async |number| {
            let response = pair.client.request(upload("/echo", large(12))).await.unwrap();
            sleep(SECOND * number).await;
            read(response.into_body()).await.unwrap()
        };
        assert_eq!(join_all((0..6).map(echo)).await, [12 * MIB; 6]);
    });
}

#[test]
fn oversized_headers_and_panics_fail_only_their_request() {
    with_cold_pair(async |pair| {
        let huge = || HeaderValue::try_from("x".repeat(100_000)).unwrap();
        let router = Router::new()
            .route("/huge", get(async move || [("x", huge())]))
            .route("/panic", get(async || -> Body { std::panic::resume_unwind(Box::new(())) }))
            .merge(router(&pair.parked));
        pair.cluster.node(1).serve("odd", router).unwrap();
        let client = pair.cluster.node(0).http_client("odd");
        let bystander = tokio::spawn(fetch(&client, request("/sleep/1000")));

        let mut oversized = request("/hello");
        oversized.headers_mut().insert("x", huge());
        let error = client.request(oversized).await.unwrap_err();
        assert_matches!(error, Error::HeadersTooLarge { .. });
        assert!(!error.may_have_run());
        for path in ["/huge", "/panic"] {
            assert!(client.request(request(path)).await.unwrap_err().may_have_run());
        }

        bystander.await.unwrap().unwrap();
        assert_eq!(pair.streams_opened(), 1);
    });
}

/// That server takes 200 requests at a time, and closes a connection after 20 quick cancellations.
#[test]
fn requests_that_time_out_while_they_wait_for_axums_server_fail_no_other() {
    with_cold_pair(async |pair| {
        let listener = pair.cluster.node(1).listen("axum").unwrap();
        tokio::spawn(axum::serve(listener, router(&pair.parked)).into_future());
        let client = pair.cluster.node(0).http_client("axum");

        let paths = ["/sleep/3000"].into_iter().chain(["/sleep/9000"; 199]);
        let bystanders: JoinSet<_> = paths.map(|path| fetch(&client, request(path))).collect();
        sleep(SECOND).await;
        join_all((0..30).map(|_| timeout(SECOND, client.request(request("/hello"))))).await;

        assert_eq!(fetch(&client, upload("/echo", large(1))).await.unwrap(), MIB);
        assert!(bystanders.join_all().await.iter().all(Result::is_ok));
    });
}
