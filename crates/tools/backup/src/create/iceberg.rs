//! Finds the Iceberg tables that a restore could not build again from their topics. No I/O.

use klamm_api::backup::Topic;

use crate::manifest::Manifest;

/// Returns the topics whose tables may have rows that the backup has no record for.
pub(super) fn irreplaceable_tables(manifest: &Manifest) -> Vec<String> {
    let lacks_records = |topic: &&Topic| {
        let mut logs = manifest.logs.iter().filter(|log| log.offsets.partition.topic_id == topic.id);
        let is_compacted =
            topic.retention.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
        match topic.configs.get("klamm.iceberg.mode").map(String::as_str) {
            None | Some("off") => false,
            Some(mode) => mode == "append" && is_compacted || logs.any(|log| log.offsets.start > 0),
        }
    };
    manifest.catalog.topics.iter().filter(lacks_records).map(|topic| topic.name.clone()).collect()
}
