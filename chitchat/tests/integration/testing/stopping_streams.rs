//! How long a stopping node waits for the readers of its streams.

use std::time::Duration;

use chitchat::PeerStream;
use chitchat::testing::{Cluster, for_each_seed};
use chitchat::transport::memory::Conditions;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep};

use super::peer_streams::{open, send, start};
use crate::common::noise;

const SECOND: Duration = Duration::from_secs(1);
const SLACK: Duration = Duration::from_millis(50);
const LEN: usize = 200_000;

/// Lets node 0 send a complete stream, and returns its reader.
async fn unread_stream(cluster: &Cluster) -> PeerStream {
    let (mut sender, reader) = open(cluster).await;
    send(&mut sender, &vec![7; LEN]).await.unwrap();
    sleep(SECOND).await;
    reader
}

async fn time<T>(future: impl Future<Output = T>) -> Duration {
    let begun = Instant::now();
    future.await;
    begun.elapsed()
}

#[test]
fn it_waits_until_a_late_reader_has_finished() {
    for_each_seed(1, async |seed| {
        let cluster = start(seed).await;
        let mut reader = unread_stream(&cluster).await;

        let read = async move {
            sleep(SECOND * 8).await;
            assert_eq!(reader.read_to_end(&mut Vec::new()).await.unwrap(), LEN);
        };
        let (took, ()) = tokio::join!(time(cluster.node(0).shutdown()), read);

        assert!((SECOND * 8..SECOND * 9).contains(&took), "{took:?}");
    });
}

#[test]
fn the_leave_and_the_streams_share_15_seconds_of_which_streams_get_at_least_one() {
    // Over the slow link, this many values make a leave of this length.
    let cases =
        [(0, Duration::ZERO..SECOND), (3, SECOND * 2..SECOND * 14), (40, SECOND * 14..SECOND * 16)];
    for (values, expected_leave) in cases {
        for_each_seed(1, async |seed| {
            let mut cluster = start(seed).await;
            let _reader = unread_stream(&cluster).await;
            cluster.set_conditions(Conditions::default().with_rate(20_000));
            let node = cluster.node(0);
            for key in 0..values {
                node.set(key.to_string(), noise(key, 40_000)).unwrap();
            }

            let leave = time(node.leave()).await;
            assert!(expected_leave.contains(&leave), "{values} values: {leave:?}");
            // The application's own time does not count.
            sleep(SECOND * 20).await;
            let shutdown = time(node.shutdown()).await;

            let expected = (SECOND * 15).saturating_sub(leave).max(SECOND);
            assert!(shutdown.abs_diff(expected) < SLACK, "{leave:?}, and then {shutdown:?}");
        });
    }
}

#[test]
fn an_abort_does_not_wait_and_cuts_a_shutdown_short() {
    for_each_seed(2, async |seed| {
        let cluster = start(seed).await;
        let _reader = unread_stream(&cluster).await;
        let node = cluster.node(0);

        assert_eq!(time(node.abort()).await, Duration::ZERO);

        let cluster = start(seed).await;
        let _reader = unread_stream(&cluster).await;
        let node = cluster.node(0);

        let abort = async {
            sleep(SECOND * 3).await;
            node.abort().await;
        };
        assert_eq!(tokio::join!(time(node.shutdown()), abort).0, SECOND * 3);
    });
}
