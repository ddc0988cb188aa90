//! A map with a real file, on a simulated node.

use std::fs;
use std::path::Path;

use chitchat::ChitchatHandle;
use chitchat::testing::for_each_seed;
use chitchat_test_support::log::Log;
use tokio::time::sleep;
use tracing::Level;

use super::harness::{NAME, builder, owner, secs};
use crate::record::Reading;
use crate::storage::format::{self, Owner};
use crate::table::Table;
use crate::{Error, Map, Snapshot, Storage, StorageError};

/// Runs a test with a node, and the path of a missing file in an empty directory.
fn with_path(test: impl AsyncFn(&ChitchatHandle, &Path)) {
    for_each_seed(1, async |seed| {
        let directory = tempfile::tempdir().unwrap();
        let cluster = builder(seed, 1).start().await;
        test(cluster.node(0), &directory.path().join("limits")).await;
    });
}

async fn open(node: &ChitchatHandle, path: &Path) -> Result<Map, Error> {
    Map::open(node, NAME, Storage::file(path)).await
}

async fn storage_error(node: &ChitchatHandle, path: &Path) -> StorageError {
    match open(node, path).await {
        Err(Error::Storage(error)) => error,
        other => panic!("{other:?}"),
    }
}

pub(super) fn stored(path: &Path) -> Snapshot {
    Snapshot(format::decode(&fs::read(path).unwrap(), &owner(), Reading::new(0), path).unwrap())
}

#[test]
fn a_file_has_a_write_after_flush_close_drop_or_a_second() {
    with_path(async |node, path| {
        let map = open(node, path).await.unwrap();
        map.set("a", "flushed").unwrap();
        map.flush().await.unwrap();
        assert_eq!(stored(path).get("a"), Some("flushed"));

        map.set("a", "awaited").unwrap();
        sleep(secs(1.0)).await;
        assert_eq!(stored(path).get("a"), Some("awaited"));

        map.set("a", "closed").unwrap();
        map.close().await.unwrap();
        let again = open(node, path).await.unwrap();
        assert_eq!(again.get("a").as_deref(), Some("closed"));

        again.set("a", "dropped").unwrap();
        drop((again, map));
        assert_eq!(open(node, path).await.unwrap().get("a").as_deref(), Some("dropped"));
    });
}

#[test]
fn a_map_that_outlives_its_runtime_still_saves_when_it_is_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let (path, kept) = (directory.path().join("limits"), std::sync::OnceLock::new());
    for_each_seed(1, async |seed| {
        let cluster = builder(seed, 1).start().await;
        let map = open(cluster.node(0), &path).await.unwrap();
        kept.get_or_init(|| map).set("a", "1").unwrap();
    });

    drop(kept);
    assert_eq!(stored(&path).get("a"), Some("1"));
}

#[cfg(unix)]
#[test]
fn a_file_is_private_and_a_link_to_it_is_followed() {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    with_path(async |node, path| {
        let link = path.with_file_name("link");
        symlink(path, &link).unwrap();
        assert!(matches!(storage_error(node, &link).await, StorageError::Open { .. }));

        let map = open(node, path).await.unwrap();
        let second = Map::open(node, "other", Storage::file(&link)).await;
        assert!(matches!(second, Err(Error::Storage(StorageError::Locked { .. }))));
        drop(map);

        open(node, &link).await.unwrap().set("a", "1").unwrap();
        assert!(link.is_symlink() && stored(path).len() == 1);
        assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o600);
    });
}

#[test]
fn a_file_that_is_not_this_maps_fails_open_and_is_not_touched() {
    with_path(async |node, path| {
        let error_with = async |content: &[u8]| {
            fs::write(path, content).unwrap();
            let error = storage_error(node, path).await;
            assert_eq!(fs::read(path).unwrap(), content);
            error
        };

        let valid = format::encode(&Table::new(), &owner());
        for content in [b"", &b"root:x:0:0\n"[..], &valid[..valid.len() - 1]] {
            assert!(matches!(error_with(content).await, StorageError::Damaged { .. }));
        }
        let newer = error_with(b"chitchat-map 2\n").await;
        assert!(matches!(newer, StorageError::UnknownFormat { format: 2, .. }));

        for other in
            [Owner { name: "x".into(), ..owner() }, Owner { cluster_id: "x".into(), ..owner() }]
        {
            let error = error_with(&format::encode(&Table::new(), &other)).await;
            assert!(matches!(error, StorageError::Foreign { .. }));
        }
    });
}

#[test]
fn a_missing_directory_fails_open_and_is_not_created() {
    with_path(async |node, path| {
        assert!(matches!(storage_error(node, &path.join("a")).await, StorageError::Open { .. }));
        assert!(!path.exists());

        fs::create_dir(path).unwrap();
        assert!(matches!(storage_error(node, path).await, StorageError::Open { .. }));
    });
}

#[test]
fn a_failed_save_fails_open_and_flush_is_logged_once_and_is_retried() {
    with_path(async |node, path| {
        let obstacle = path.with_added_extension("saving");
        fs::create_dir(&obstacle).unwrap();
        assert!(matches!(storage_error(node, path).await, StorageError::Save { .. }));
        fs::remove_dir(&obstacle).unwrap();

        let map = open(node, path).await.unwrap();
        let log = Log::start("chitchat_map", Level::INFO);
        fs::create_dir(&obstacle).unwrap();
        map.set("a", "1").unwrap();
        assert!(matches!(map.flush().await, Err(Error::Storage(StorageError::Save { .. }))));
        sleep(secs(5.0)).await;
        assert!(stored(path).is_empty());

        fs::remove_dir(&obstacle).unwrap();
        sleep(secs(1.0)).await;
        assert_eq!(stored(path).get("a"), Some("1"));
        let levels: Vec<Level> = log.take().into_iter().map(|(level, _)| level).collect();
        assert_eq!(levels, [Level::ERROR, Level::INFO]);
    });
}
