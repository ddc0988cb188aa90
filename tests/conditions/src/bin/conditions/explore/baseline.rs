//! Finds or builds the program that this checkout is compared with.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use super::program::output;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Copies a commit, with this checkout's network and cases, so that it supports all words. Only
/// `host.rs`, which starts the nodes, stays its own. Cargo reuses a build by the files' times.
const COPY_WITH_OUR_CASES: &str = r#"
    copy_release "$1" "$2"
    tar -c --exclude=host.rs tests/conditions/src transport/src/salt.rs | tar -x -C "$2"
"#;

/// Returns the path of the program for `--against`, which names a file or a commit.
pub(super) fn program(against: Option<&str>) -> Result<PathBuf, String> {
    if let Some(path) = against.map(Path::new).filter(|path| path.is_file()) {
        return path.canonicalize().map_err(|error| format!("{}: {error}", path.display()));
    }

    let commit = against.map_or_else(last_release, named_commit)?;
    let target = Path::new(ROOT).canonicalize().map_err(|error| format!("{ROOT}: {error}"))?;
    let target = target.join(env::var_os("CARGO_TARGET_DIR").unwrap_or("target".into()));
    let name = format!("conditions-{}", &commit[..12]);

    build(&commit, &name, &target)?;
    Ok(target.join("release").join(&name))
}

fn last_release() -> Result<String, String> {
    with_ci_library(r#"echo "$release""#, &[])
}

fn named_commit(name: &str) -> Result<String, String> {
    git(&["rev-parse", "--verify", "--end-of-options", &format!("{name}^{{commit}}")])
        .map_err(|error| format!("'{name}' is neither a file nor a commit; {error}"))
}

/// Builds a commit in our own target directory, so that it shares the compiled dependencies.
fn build(commit: &str, name: &str, target: &Path) -> Result<(), String> {
    let source = target.join("tmp").join(name);
    with_ci_library(COPY_WITH_OUR_CASES, &[commit, &source.to_string_lossy()])?;
    rename_program(&source.join("tests/conditions/Cargo.toml"), name)
        .map_err(|error| format!("cannot prepare {}: {error}", source.display()))?;

    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or("cargo".into()));
    cargo.current_dir(&source).env("CARGO_TARGET_DIR", target);
    cargo.args(["build", "--profile", "bench", "-p", "chitchat-conditions", "--bin", name]);
    // `cargo run` sets these, and build scripts that watch them would run again.
    for (variable, _) in env::vars_os() {
        let text = variable.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&variable);
        }
    }

    let status = cargo.status().map_err(|error| format!("cannot run cargo: {error}"))?;
    if !status.success() {
        return Err(format!("cannot build {commit}; its source is in {}", source.display()));
    }
    fs::remove_dir_all(&source).map_err(|error| format!("{}: {error}", source.display()))
}

/// Under its usual name, the other program would replace this one.
fn rename_program(manifest: &Path, name: &str) -> std::io::Result<()> {
    let renamed = format!("name = \"{name}\"\npath = \"src/bin/conditions/main.rs\"");
    fs::write(manifest, fs::read_to_string(manifest)?.replace("name = \"conditions\"", &renamed))
}

fn git(arguments: &[&str]) -> Result<String, String> {
    output(Command::new("git").current_dir(ROOT).args(arguments))
}

/// Runs a script that can use `.ci/lib.sh`, which names the last release and copies commits.
fn with_ci_library(script: &str, arguments: &[&str]) -> Result<String, String> {
    let script = format!("source .ci/lib.sh; {script}");
    output(Command::new("bash").current_dir(ROOT).args(["-c", &script, "bash"]).args(arguments))
}
