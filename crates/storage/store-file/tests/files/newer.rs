//! A snapshot chunk of a later release is told from a damaged one.

use klamm_store::entry::crc32c;

use crate::temp::Temp;

#[tokio::test]
async fn chunk_of_a_later_version_is_not_damage() {
    let temp = Temp::fast();
    let snapshots = temp.open().await.store.snapshots;
    for (name, is_newer) in [("newer", true), ("damaged", false)] {
        snapshots.put(name, "state".into()).await.unwrap();
        let path = temp.path().join("snapshots").join(name);
        let mut file = std::fs::read(&path).unwrap();
        let (body, checksum) = file.split_last_chunk_mut::<4>().unwrap();
        // The version follows the magic number, and the chunk follows the version.
        if is_newer {
            body[4] += 1;
            *checksum = crc32c([&*body]).to_be_bytes();
        } else {
            body[5] += 1;
        }
        std::fs::write(&path, file).unwrap();
        let error = snapshots.get(name).await.unwrap_err();
        assert_eq!(error.fault(), klamm_store::Fault::undecodable(is_newer), "{error}");
    }
}
