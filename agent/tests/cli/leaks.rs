//! What other users of the host, and the readers of an error, must not get.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::agent::{Agent, command};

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
