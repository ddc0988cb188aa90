//! A reader gets all bytes that were sent, and the end only after a shutdown.

use super::*;

const PING: &[u8] = b"\x02\0\0\0";

/// Returns the number of bytes, and what follows them.
async fn read_all(stream: &mut Stream) -> (usize, Result<(), ErrorKind>) {
    let mut bytes = Vec::new();
    let end = stream.read_to_end(&mut bytes).await;
    (bytes.len(), end.map(drop).map_err(|error| error.kind()))
}

#[tokio::test(start_paused = true)]
async fn a_sender_that_stops_between_two_writes_sends_no_end() {
    let (caller, _callee, mut listener) = nodes();
    let mut stream = caller.connect("peer").await.unwrap();
    stream.write_all(&[1; 5_000]).await.unwrap();
    drop(stream);

    let mut accepted = listener.accept().await.unwrap();
    assert_eq!(read_all(&mut accepted).await, (5_000, Err(ErrorKind::ConnectionReset)));
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_connect_does_not_look_like_an_empty_message() {
    let (caller, _callee, mut listener) = nodes();
    timeout(DIAL_TIME / 2, caller.connect("peer")).await.unwrap_err();

    let mut accepted = listener.accept().await.unwrap();
    assert_eq!(read_all(&mut accepted).await, (0, Err(ErrorKind::ConnectionReset)));
}

#[tokio::test(start_paused = true)]
async fn a_restart_fails_writes_but_keeps_what_has_arrived_or_is_arriving() {
    let (_, callee, mut listener) = nodes();
    let mut raw = raw_caller(&callee, current()).await;
    let mut accepted = listener.accept().await.unwrap();
    let frame = [&b"\0\0\x80\0"[..], &[1; 1 << 15]].concat();
    raw.write_all(&frame).await.unwrap();

    callee.note_restart("raw", 7);
    assert_eq!(accepted.write_u8(1).await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    for _ in 0..4 {
        sleep(Duration::from_millis(700)).await;
        raw.write_all(&frame).await.unwrap();
    }
    raw.write_all(b"\x01\0\0\0").await.unwrap();

    sleep(TICK * 20).await;
    assert_eq!(read_all(&mut accepted).await, (5 << 15, Ok(())));
}

#[tokio::test(start_paused = true)]
async fn an_ended_stream_lingers_for_as_long_as_its_peer_responds() {
    let (_, callee, mut listener) = nodes();
    let mut raw = raw_caller(&callee, current()).await;
    listener.accept().await.unwrap().shutdown().await.unwrap();

    for _ in 0..LINGER_TICKS * 3 {
        raw.write_all(PING).await.expect("the connection is open");
        sleep(TICK).await;
    }

    sleep(TICK * LINGER_TICKS).await;
    assert_eq!(callee.stats().open, 0);
}

/// After an outage of 25 s, TCP may need as long again to repeat a ping.
#[tokio::test(start_paused = true)]
async fn a_stream_survives_a_ping_that_is_50_seconds_late() {
    let (_, callee, mut listener) = nodes();
    let mut raw = raw_caller(&callee, current()).await;
    let mut accepted = listener.accept().await.unwrap();

    sleep(TICK + Duration::from_secs(50)).await;
    raw.write_all(b"\0\0\0\x01a").await.unwrap();
    assert_eq!(accepted.read_u8().await.unwrap(), b'a');
}

#[tokio::test(start_paused = true)]
async fn the_count_of_received_bytes_includes_headers_and_pings() {
    let (_, callee, mut listener) = nodes();
    let mut raw = raw_caller(&callee, current()).await;
    let mut accepted = listener.accept().await.unwrap();
    let received = accepted.received();

    raw.write_all(&[PING, b"\0\0\0\x01a"].concat()).await.unwrap();
    accepted.read_u8().await.unwrap();
    assert_eq!(received.bytes(), 9);
}
