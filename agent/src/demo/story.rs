//! What the demo prints: user actions, and what the nodes detect.

use std::time::{Duration, Instant};

use chitchat::{ChitchatHandle, Event};

use crate::exit::Failure;
use crate::output::{self, Style};

/// Prints lines with the time since the start of the demo.
#[derive(Clone, Copy, Debug)]
pub(super) struct Story {
    begin: Instant,
}

impl Story {
    pub(super) fn begin() -> Story {
        Story { begin: Instant::now() }
    }

    pub(super) fn say(&self, style: Style, text: &str) -> Result<(), Failure> {
        let time = Style::Dim.paint(&format!("{:>7.1} s", self.begin.elapsed().as_secs_f64()));
        output::line(&format!("{time}  {}", style.paint(text)))
    }

    /// Prints the embedded node's events until it closes.
    pub(super) async fn follow(&self, embedded: &ChitchatHandle) -> Result<(), Failure> {
        let (_, mut events) = embedded.events();
        while let Some(event) = events.next().await {
            // Missed events are shown on the page.
            let Ok(event) = event else { continue };
            let (style, text) = match &event {
                Event::Failed { id } => {
                    let reason = match embedded.node_health(&*id.node_id).ok().flatten() {
                        Some(health) if health.port_closed => "its port is closed".to_owned(),
                        health => {
                            let silence = health.map_or(Duration::ZERO, |health| health.silence);
                            format!("no heartbeat for {}", output::brief(silence))
                        }
                    };
                    (Style::Bad, format!("{} is dead: {reason}", id.node_id))
                }
                Event::Recovered { id } => (Style::Good, format!("{} is alive again", id.node_id)),
                Event::Joined { state } => {
                    (Style::Good, format!("{} has joined", state.id().node_id))
                }
                Event::Left { id } => (Style::Plain, format!("{} has left", id.node_id)),
                _ => continue,
            };
            self.say(style, &text)?;
        }
        Ok(())
    }
}
