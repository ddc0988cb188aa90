//! Runs a case in a process of its own, so that both sides are measured alike, and a panic only
//! fails that case.

use std::fmt;
use std::path::PathBuf;
use std::process::Command;

use crate::table::Row;

/// A build of this command.
pub(super) struct Program(PathBuf);

impl Program {
    pub(super) fn current() -> Result<Self, String> {
        let path = std::env::current_exe();
        path.map(Self).map_err(|error| format!("cannot find this program: {error}"))
    }

    /// Fails unless the program supports the newest words.
    pub(super) fn checked(path: PathBuf) -> Result<Self, String> {
        let program = Self(path);
        program.run("nodes=3 writes=1 seeds=1 shared=100 codel bulk=1", 0)?;
        Ok(program)
    }

    /// Returns the row of a case, with its figures.
    pub(super) fn run(&self, words: &str, seed_set: usize) -> Result<Row, String> {
        let mut command = Command::new(&self.0);
        command.env("CHITCHAT_SEED_SET", seed_set.to_string()).arg("run").arg(words);

        let row = output(&mut command).and_then(|text| {
            let row = text.lines().last().and_then(|line| Row::parse(line).ok());
            row.filter(|row| row.figures.is_some()).ok_or("it has printed no row".to_owned())
        });
        row.map_err(|error| format!("CHITCHAT_SEED_SET={seed_set} {self} run {words}\n{error}"))
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.display().fmt(f)
    }
}

/// Runs a command, and returns what it has printed.
pub(super) fn output(command: &mut Command) -> Result<String, String> {
    let name = command.get_program().display().to_string();
    let output = command.output().map_err(|error| format!("cannot run {name}: {error}"))?;

    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if !output.status.success() {
        return Err(format!("{name} has failed ({}): {}", output.status, text(&output.stderr)));
    }
    Ok(text(&output.stdout))
}
