//! The setting `state_dir`, and its default.

use std::path::{Path, PathBuf};

use chitchat::ChitchatConfig;

use super::Values;

/// The path that turns storing off. Unlike a word, it cannot name a real file or directory.
pub(crate) const OFF: &str = "/dev/null";
/// How many characters of each id the name of a default directory shows.
const SHOWN_LEN: usize = 40;

#[derive(Clone, Debug)]
pub(crate) enum StateDir {
    /// The agent does not start without it.
    Configured(PathBuf),
    /// `None` if the user has no home directory.
    Default(Option<PathBuf>),
    Off,
}

impl StateDir {
    pub(super) fn new(values: &Values, node: &ChitchatConfig) -> StateDir {
        let is_empty = values.given("state_dir").iter().any(|given| given.text.is_empty());
        match values.path("state_dir").filter(|_| !is_empty) {
            Some(path) if path == Path::new(OFF) => StateDir::Off,
            Some(path) => StateDir::Configured(path),
            None => StateDir::Default(in_state_home(&name(node.cluster_id(), node.node_id()))),
        }
    }
}

/// Returns the path of this name in the user's state directory, unless the user has no home.
pub(crate) fn in_state_home(name: &str) -> Option<PathBuf> {
    Some(xdg::BaseDirectories::with_prefix("chitchat").get_state_home()?.join(name))
}

/// Names the default directory. Never change the result, or agents would lose their keys.
///
/// Ids can be any text, so the name shows only what is safe in a path. The hash makes it unique,
/// also on file systems that ignore case.
fn name(cluster_id: &str, node_id: &str) -> String {
    let shown = |id: &str| -> String {
        let is_safe = |letter: char| letter.is_ascii_alphanumeric() || letter == '-';
        id.chars().take(SHOWN_LEN).map(|it| if is_safe(it) { it } else { '_' }).collect()
    };
    let ids = format!("{}:{cluster_id}{node_id}", cluster_id.len());
    let hash = blake3::hash(ids.as_bytes()).to_hex();

    format!("{}.{}.{}", shown(cluster_id), shown(node_id), &hash[..16])
}
