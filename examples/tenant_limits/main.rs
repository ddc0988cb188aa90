//! Three nodes share per-tenant limits, which survive a restart of all three:
//! `cargo run --example tenant_limits`.

#![allow(clippy::print_stdout, reason = "the example prints its result")]

mod cluster;

#[tokio::main]
async fn main() -> cluster::Result<()> {
    let directory = tempfile::tempdir()?;
    for (node_id, limits) in cluster::write_and_restart(directory.path()).await? {
        println!("after the restart, {node_id} enforces {limits:?}");
    }
    Ok(())
}
