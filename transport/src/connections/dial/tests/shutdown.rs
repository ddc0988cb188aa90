//! The dials for which a shutdown waits.

use super::*;

/// A request to a seed, and a message to a member.
fn destinations() -> [Destination; 2] {
    [Destination::addr(addr(7)), Destination::node("peer", [addr(7)])]
}

impl Harness {
    /// Closes the transport, and returns how long that took.
    async fn close(&self) -> Duration {
        let begun = Instant::now();
        self.hub.close_gracefully().await;
        begun.elapsed()
    }

    fn connections_opened(&self) -> u64 {
        self.hub.stats().connections_opened
    }
}

#[tokio::test(start_paused = true)]
async fn it_waits_for_the_first_dial_of_an_address() {
    for to in destinations() {
        let harness = Harness::new();
        harness.place(7, "peer", MOMENT * 5);
        harness.send([to]).await;

        harness.close().await;

        assert_eq!(harness.connections_opened(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn it_does_not_wait_for_a_port_that_refuses() {
    for to in destinations() {
        let harness = Harness::new();
        harness.send([to]).await;
        harness.hub.refused(addr(7));

        assert_eq!(harness.close().await, Duration::ZERO);
        assert_eq!(harness.given_up(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn it_does_not_wait_for_an_address_whose_last_dial_has_failed() {
    // The message waits for the backoff, or for the next dial.
    for pause in [MOMENT, SECOND * 5] {
        for to in destinations() {
            let harness = Harness::new();
            harness.send([to.clone()]).await;
            sleep(SECOND * 3 + pause).await;
            harness.send([to]).await;

            assert_eq!(harness.close().await, Duration::ZERO, "{pause:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn it_does_not_wait_for_a_seed_that_has_left_without_a_closed_port() {
    for dialled in [Some(addr(7)), None] {
        let harness = Harness::new();
        harness.hub.admit(established("peer", dialled));
        harness.send([Destination::node("peer", [addr(7)])]).await;
        harness.link("peer").unwrap().queue.pop_small().unwrap();
        sleep(SECOND * 2).await;

        harness.end("peer", End::Orderly).await;
        harness.dial([7]).await;

        assert_eq!(harness.close().await, Duration::ZERO, "{dialled:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn it_waits_for_a_member_that_has_closed_an_idle_connection() {
    let harness = Harness::new();
    harness.place(7, "peer", MOMENT * 5);
    harness.hub.admit(established("peer", Some(addr(7))));
    sleep(SECOND * 2).await;
    harness.end("peer", End::Orderly).await;
    harness.send([Destination::node("peer", [addr(7)])]).await;

    harness.close().await;

    assert_eq!(harness.connections_opened(), 2);
}

#[tokio::test(start_paused = true)]
async fn it_waits_for_another_address_of_a_member_whose_port_refuses() {
    let harness = Harness::new();
    harness.place(8, "peer", MOMENT * 5);
    harness.send([Destination::node("peer", [addr(7), addr(8)])]).await;
    harness.hub.refused(addr(7));

    harness.close().await;

    assert_eq!(harness.connections_opened(), 1);
}

#[tokio::test(start_paused = true)]
async fn it_waits_for_a_handshake_that_follows_a_refusal() {
    for to in destinations() {
        let harness = Harness::new();
        harness.place(7, "peer", MOMENT * 5);
        harness.send([to]).await;
        harness.hub.refused(addr(7));
        sleep(MOMENT * 5).await;

        harness.close().await;

        assert_eq!(harness.connections_opened(), 1);
    }
}
