use chitchat::{ChitchatConfig, ChitchatHandle, SpawnError, udp::PlainUdpTransport};

async fn start_ported(config: ChitchatConfig) -> Result<ChitchatHandle, SpawnError> {
    chitchat::spawn(config, PlainUdpTransport::new()).await // replaces `UdpTransport`
}
