//! Why a member is not alive. The routes, the timeline and the commands all display this.

use chitchat::__internal::Span;
use chitchat::{NodeHealth, NodeState, NodeStatus};

use crate::api::StatusCause;
use crate::routes::view::View;

/// The cause of a member's status, and the same in words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Absence {
    pub(crate) cause: StatusCause,
    pub(crate) reason: String,
}

impl Absence {
    /// `None` for a live member.
    pub(crate) fn of(
        view: &View,
        state: &NodeState,
        health: Option<NodeHealth>,
    ) -> Option<Absence> {
        let has_left = health.is_some_and(|health| health.has_left);
        let left = || Absence::new(StatusCause::Left, "left gracefully");

        Some(match state.status() {
            NodeStatus::Left => left(),
            NodeStatus::ScheduledForDeletion if has_left => left(),
            NodeStatus::Dead | NodeStatus::ScheduledForDeletion => match health {
                Some(health) => Absence::of_dead(view, state, health),
                None => Absence::new(StatusCause::Silent, "heartbeat timeout"),
            },
            NodeStatus::Duplicate => Absence::new(
                StatusCause::Duplicate,
                "duplicate node id: this process has stopped gossiping; give every node a unique id",
            ),
            _ => return None,
        })
    }

    fn new(cause: StatusCause, reason: impl Into<String>) -> Absence {
        Absence { cause, reason: reason.into() }
    }

    fn of_dead(view: &View, state: &NodeState, health: NodeHealth) -> Absence {
        // A rejection shows that it runs again, whatever has stopped it before.
        if let Some(rejection) = view.checkup.rejections.of_member(state, health.silence) {
            return Absence::new(StatusCause::Rejected, rejection);
        }
        if health.port_closed {
            return Absence::new(StatusCause::PortClosed, "its port is closed");
        }

        let dead_for = state.status_since().elapsed().unwrap_or_default();
        let silence_at_death = health.silence.saturating_sub(dead_for);
        let tolerated = health.tolerated_silence;
        // If this node marked it dead, the silence was at least the tolerated one. The margin is for
        // the time between two reads.
        let reason = if silence_at_death < tolerated / 2 {
            "silent since before this node discovered it".to_owned()
        } else {
            format!("no heartbeat within the {} tolerated", Span(tolerated))
        };
        Absence::new(StatusCause::Silent, reason)
    }

    /// The fields `cause` and `reason` of the API.
    pub(crate) fn fields(absence: Option<Absence>) -> (Option<StatusCause>, Option<String>) {
        absence.map(|Absence { cause, reason }| (cause, reason)).unzip()
    }
}
