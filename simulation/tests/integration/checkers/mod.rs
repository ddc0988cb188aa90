//! The simulation's own checkers, which must detect violations.

mod liveness;
mod state;
