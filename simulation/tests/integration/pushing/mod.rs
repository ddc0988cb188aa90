//! Pushes of new writes.

mod busy;
mod direct_pushes;
mod pushed_streams;
mod pushes;
mod sizes;
mod upkeep;
