//! What other users of the host, and the readers of an error, must not get.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use crate::agent::{Agent, command};
use crate::process::run;

fn mode(path: &Path) -> u32 {
    path.metadata().expect("it exists").permissions().mode() & 0o777
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("the mode is set");
}

#[test]
fn the_group_can_use_the_socket_only_if_its_directory_is_meant_for_that_group() {
    for (of_directory, of_socket) in
        [(0o755, 0o600), (0o711, 0o600), (0o1777, 0o600), (0o750, 0o660), (0o2755, 0o660)]
    {
        let folder = crate::short_folder();
        // A directory keeps its setgid bit only if its group is one of this user's.
        let group = rustix::process::getegid().as_raw();
        std::os::unix::fs::chown(&folder, None, Some(group)).expect("the group is set");
        set_mode(folder.path(), of_directory);

        let agent = Agent::start_command(&mut command(folder.path(), "a"), folder);

        assert_eq!(mode(&agent.socket()), of_socket, "in a directory with mode {of_directory:o}");
    }
}

#[test]
fn a_secret_closes_its_file_to_others_and_leaves_a_closed_one_to_its_group() {
    for (before, after) in [(0o644, 0o600), (0o666, 0o600), (0o640, 0o640)] {
        let folder = crate::short_folder();
        let file = folder.path().join("secret");
        File::create(&file).expect("created");
        set_mode(&file, before);

        let mut shell = Command::new("sh");
        shell.args(["-c", r#""$0" secret >>"$1""#, env!("CARGO_BIN_EXE_chitchat")]);
        run(shell.arg(&file)).success();

        assert_eq!(mode(&file), after, "it was {before:o}");
        assert_eq!(fs::read_to_string(&file).expect("text").trim().len(), 44);
    }
}
