//! A journal reports whether unreadable bytes are damaged, or were written by a later release.

use std::sync::Arc;

use bytes::Bytes;
use klamm_model::{ShardId, Slot};
use klamm_store::{Carrier, Driver, Fault, Journal, Name, Written, entry::crc32c, memory::MemoryStore};

#[tokio::test]
async fn head_marker_of_a_later_version_is_not_damage() {
    let version = [2_u8];
    let checksum = crc32c([&version[..]]);
    for (checksum, fault) in [(checksum, Fault::TooNew), (!checksum, Fault::Damaged)] {
        let driver = Arc::new(MemoryStore::default());
        let marker = Bytes::from([&version[..], &checksum.to_be_bytes()[..]].concat());
        driver.put(Name::Head(Slot(7)), vec![marker], Written::ignore()).await.unwrap();
        let journal = Carrier::new(driver, ShardId(1));
        let error = journal.head().await.unwrap_err();
        assert_eq!(error.fault(), fault, "{error}");
    }
}
