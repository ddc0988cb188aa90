//! The simulation's own checkers, which must detect violations.

mod figures;
mod liveness;
mod state;
