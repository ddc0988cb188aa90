//! Lets the demo and the tests share one build of each dependency.
//!
//! Cargo builds a crate again for each set of features, and then all crates above it.
//! `cargo run --bin chitchat` merges the features that the workspace's members ask for, and
//! `cargo test --workspace` adds those of their dev-dependencies. This member asks for the
//! difference, so that both sets are equal. `.ci/run style` checks that they are.
//!
//! `.ci/run features` and `.ci/run network` select this member too. They then compile only the crates
//! whose features they change, and take the core and most dependencies from the tests' build.
//!
//! A build with `-p chitchat-agent`, as for a package, gets none of these features.
