//! Relays the datagrams of agents, so that one can be isolated without privileges.

use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use crate::agent::Agent;

/// Each agent has a private address, and a public one at which all others see it.
pub(super) struct Network(Arc<Shared>);

struct Shared {
    private: Mutex<Vec<Option<SocketAddr>>>,
    public: Vec<UdpSocket>,
    is_first_isolated: AtomicBool,
    is_closed: AtomicBool,
}

impl Network {
    pub(super) fn new(agents: usize) -> Network {
        let shared = Arc::new(Shared {
            private: vec![None; agents].into(),
            public: (0..agents).map(|_| UdpSocket::bind("127.0.0.1:0").expect("a port")).collect(),
            is_first_isolated: false.into(),
            is_closed: false.into(),
        });
        for to in 0..agents {
            let shared = Arc::clone(&shared);
            thread::spawn(move || shared.relay(to));
        }
        Network(shared)
    }

    /// The flags of an agent. All others are its seeds.
    pub(super) fn flags(&self, agent: usize) -> Vec<String> {
        let public = |agent: usize| self.0.public[agent].local_addr().expect("an address");
        let others = (0..self.0.public.len()).filter(|other| *other != agent);

        let mut flags: Vec<_> = others.map(|other| format!("--seeds={}", public(other))).collect();
        flags.push(format!("--advertise={}", public(agent)));
        flags
    }

    /// Call this after each start of an agent.
    pub(super) fn connect(&self, index: usize, agent: &Agent) {
        self.0.private.lock().expect("no panic")[index] = agent.addr().parse().ok();
    }

    pub(super) fn isolate_first(&self, is_isolated: bool) {
        self.0.is_first_isolated.store(is_isolated, Ordering::Relaxed);
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.0.is_closed.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    fn relay(&self, to: usize) {
        let socket = &self.public[to];
        socket.set_read_timeout(Some(Duration::from_secs(1))).expect("a timeout");

        let mut buffer = vec![0; 1 << 16];
        while !self.is_closed.load(Ordering::Relaxed) {
            let Ok((len, source)) = socket.recv_from(&mut buffer) else { continue };
            let private = self.private.lock().expect("no panic");
            let from = private.iter().position(|addr| *addr == Some(source));
            let (Some(from), Some(destination)) = (from, private[to]) else { continue };

            let is_blocked =
                (from == 0 || to == 0) && self.is_first_isolated.load(Ordering::Relaxed);
            if !is_blocked {
                // The agent may be restarting.
                let _ = self.public[from].send_to(&buffer[..len], destination);
            }
        }
    }
}
