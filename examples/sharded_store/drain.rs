//! Takes a node out of service without a failed request.

pub(crate) async fn drain_and_leave(
    node: &chitchat::ChitchatHandle,
    finish_requests: impl Future<Output = ()>,
) -> Result<(), chitchat::Error> {
    node.delete("endpoint").ok(); // fails only if the node has already left or stopped
    // Keep serving: peers send requests until the deletion has reached them.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    finish_requests.await;
    node.leave().await?; // otherwise, peers see a crash
    node.shutdown().await
}
