//! Tests the data directory's lock, format file and error messages.

use klamm_model::ShardId;
use klamm_store_file::{DataFolder, FolderError};

use crate::temp::{Temp, disk};

#[tokio::test]
async fn only_one_process_can_open_a_data_directory() {
    let temp = Temp::new();
    let path = temp.path().join("deep/data");
    let folder = DataFolder::open(&disk(), &path).await.unwrap();
    assert_eq!(folder.shard(ShardId(12)), path.join("shard-0012"));
    let error = DataFolder::open(&disk(), &path).await.err().unwrap();
    assert!(matches!(error, FolderError::InUse { .. }));
    assert!(error.to_string().contains("is in use by another process"), "{error}");
    drop(folder);
    DataFolder::open(&disk(), &path).await.unwrap();
    assert_eq!(std::fs::read_to_string(path.join("format")).unwrap(), "klamm data format 2\n");
}

#[tokio::test]
async fn an_older_format_is_raised() {
    let temp = Temp::new();
    std::fs::write(temp.path().join("format"), "klamm data format 1\n").unwrap();
    std::fs::create_dir(temp.path().join("shard-0001")).unwrap();
    for _ in 0..2 {
        let folder = DataFolder::open(&disk(), temp.path()).await.unwrap();
        assert!(folder.shard(ShardId(1)).is_dir());
        assert_eq!(std::fs::read_to_string(temp.path().join("format")).unwrap(), "klamm data format 2\n");
    }
}

#[tokio::test]
async fn the_format_follows_the_level_and_never_falls() {
    let temp = Temp::new();
    for (level, format) in [(1, 2), (2, 3), (1, 3), (3, 4), (2, 4)] {
        let folder = DataFolder::open(&disk(), temp.path()).await.unwrap();
        folder.raise_format(&*disk(), klamm_model::FormatLevel(level)).await.unwrap();
        let written = std::fs::read_to_string(temp.path().join("format")).unwrap();
        assert_eq!(written, format!("klamm data format {format}\n"));
    }
}

#[tokio::test]
async fn other_formats_are_refused() {
    let temp = Temp::new();
    let open = async || DataFolder::open(&disk(), temp.path()).await.err().unwrap().to_string();
    std::fs::write(temp.path().join("format"), "klamm data format 7\n").unwrap();
    let error = open().await;
    assert!(error.contains("newer Klamm: it has format 7; this release reads formats up to 6"), "{error}");
    std::fs::write(temp.path().join("format"), "something else").unwrap();
    let error = open().await;
    assert!(error.contains("format is not a format file of Klamm"), "{error}");
    std::fs::remove_file(temp.path().join("format")).unwrap();
    std::fs::create_dir(temp.path().join("shard-0001")).unwrap();
    let error = open().await;
    assert!(error.contains("the file is missing, yet there are shards"), "{error}");
}

#[tokio::test]
async fn reports_a_directory_that_cannot_be_created() {
    let temp = Temp::new();
    let file = temp.path().join("file");
    std::fs::write(&file, "x").unwrap();
    let error = DataFolder::open(&disk(), &file.join("data")).await.err().unwrap().to_string();
    assert!(error.starts_with("cannot create the data folder") && error.contains("file/data"), "{error}");
}
