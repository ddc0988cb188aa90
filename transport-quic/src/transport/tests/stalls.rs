//! A node that receives its peers' dials, while its own packets do not arrive.

use chitchat_test_support::clock::in_virtual_time;
use futures_util::future::join_all;
use tokio::net::UdpSocket;

use super::*;

/// Long enough for a dial to time out at both ends.
const DIAL_TIME: Duration = Duration::from_millis(5_500);

/// Dials `server` through a relay that drops its responses.
///
/// Returns the bytes that the client and the server have sent.
async fn dial_one_way(client: &End, server: &End) -> (usize, usize) {
    let relay = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    client.send(&Destination::addr(relay.local_addr().unwrap()), b"hello");

    let (mut by_client, mut by_server) = (0, 0);
    let mut datagram = [0; 1_500];
    let forward = async {
        while let Ok((len, from)) = relay.recv_from(&mut datagram).await {
            if from == server.addr() {
                by_server += len;
            } else {
                by_client += len;
                relay.send_to(&datagram[..len], server.addr()).await.unwrap();
            }
        }
    };
    timeout(DIAL_TIME, forward).await.unwrap_err();
    (by_client, by_server)
}

#[test]
fn a_node_sends_less_while_its_handshakes_stall() {
    in_virtual_time(async {
        let (peer, mut slow) = pair().await;
        let (usual_dial, usual_response) =
            join_all((0..3).map(|_| dial_one_way(&peer, &slow))).await[0];
        assert!(!peer.hub.protocol.stalls.persist(), "a partition also causes failed dials");

        let ((_, response), (dial, _)) =
            tokio::join!(dial_one_way(&peer, &slow), dial_one_way(&slow, &peer));
        assert!(response * 4 < usual_response, "{response} of {usual_response} bytes");
        assert!(dial * 3 < usual_dial * 2, "{dial} of {usual_dial} bytes");

        peer.send(&slow.to("b"), b"the queue has drained");
        slow.message().await;
        assert!(!slow.hub.protocol.stalls.persist());
    });
}
