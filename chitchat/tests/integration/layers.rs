//! The source code is in layers, which docs/internals/architecture.md describes.

use std::fs;
use std::path::{Path, PathBuf};

/// The directories of `src`, from the bottom up.
const LAYERS: [&str; 6] = ["system", "types", "logging", "shared", "driver", "handle"];

/// Returns the Rust files below `directory`, except for unit tests.
fn source_files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths
        .flat_map(|path| if path.is_dir() { source_files(&path) } else { vec![path] })
        .filter(|path| path.extension() == Some("rs".as_ref()) && !path.ends_with("tests.rs"))
        .collect()
}

/// Returns the lines that name anything of this crate outside the `allowed` layers.
///
/// That includes the re-exports of `lib.rs`, which would hide an item's layer. Comments and unit
/// tests may name anything.
fn upward_imports<'a>(source: &'a str, allowed: &[&str]) -> Vec<&'a str> {
    let is_allowed = |path: &str| {
        let mut segments = path.split(|character: char| !character.is_alphanumeric());
        segments.next().is_some_and(|first| allowed.contains(&first))
    };

    let lines = source.lines().map(str::trim).take_while(|line| *line != "mod tests {");
    lines
        .filter(|line| !line.starts_with("//"))
        .filter(|line| !line.split("crate::").skip(1).all(is_allowed))
        .collect()
}

#[test]
fn each_layer_imports_only_from_those_below_it() {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for (index, layer) in LAYERS.iter().enumerate() {
        for file in source_files(&src.join(layer)) {
            let source = fs::read_to_string(&file).unwrap();
            let imports = upward_imports(&source, &LAYERS[..=index]);
            assert!(imports.is_empty(), "{} imports upward: {imports:?}", file.display());
        }
    }
}

#[test]
fn an_upward_import_is_detected() {
    let check = |source| upward_imports(source, &["system", "types"]).len();
    assert_eq!(check("use crate::types::error::Error;\n/// See [crate::spawn]."), 0);
    assert_eq!(check("use crate::shared::Shared;"), 1);
    assert_eq!(check("use crate::{shared, types};"), 1);
    assert_eq!(check("fn f(_: crate::types::Stats, _: crate::ChitchatHandle) {}"), 1);
}
