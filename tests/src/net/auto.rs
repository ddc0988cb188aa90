//! The `auto` transport, whose hostile peers can choose either protocol.

use std::net::SocketAddr;

use chitchat::auto::AutoTransport;
use chitchat::tls::TlsConfig;

use super::rogue::{Credentials, RogueListener, Wire};

/// Honest nodes use `auto`, and hostile peers use `W`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Auto<W>(pub W);

impl<W: Wire> Wire for Auto<W> {
    type Transport = AutoTransport;
    type Session = W::Session;

    const NAME: &'static str = "auto";

    fn transport(&self, identity: TlsConfig) -> AutoTransport {
        AutoTransport::new(identity)
    }

    async fn dial(
        &self,
        to: SocketAddr,
        credentials: Option<Credentials>,
    ) -> Result<W::Session, String> {
        self.0.dial(to, credentials).await
    }

    async fn listen(&self, credentials: Credentials) -> Result<RogueListener<W::Session>, String> {
        self.0.listen(credentials).await
    }

    async fn garbage(&self, to: SocketAddr, bytes: &[u8]) {
        self.0.garbage(to, bytes).await;
    }
}
