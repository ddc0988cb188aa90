//! Whole clusters: random faults, the effect of each rule, and large sizes.

mod network;
mod rules;
mod scale;
mod storm;
