//! Takes a node out of service without a failed request.

pub(crate) async fn drain_and_leave(
    node: &chitchat::ChitchatHandle,
    finish_requests: impl Future<Output = ()>,
) -> Result<(), chitchat::Error> {
    node.delete("ready").ok(); // fails only if the node has already left or stopped
    // Keep serving: peers send requests until the deletion has reached them.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    finish_requests.await;
    let outcome = node.leave().await?; // otherwise, peers see a crash
    if outcome.confirmed == 0 && outcome.needed > 0 {
        tracing::warn!("no peer has confirmed the leave, so the last writes may be lost");
    }
    node.shutdown().await
}
