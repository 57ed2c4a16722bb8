//! Closes a cluster to clients while a backup is being restored into it, so that no client reads partial data or writes amid the restored
//! data.

use klamm_protocol::ApiKey;

use crate::{RequestService, request::context::Incoming};

/// The APIs that administrators need during a restore. None of them reads records or changes topics or groups.
const ALLOWED_DURING_RESTORE: [ApiKey; 15] = [
    ApiKey::ApiVersions,
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
    ApiKey::Metadata,
    ApiKey::DescribeCluster,
    ApiKey::DescribeQuorum,
    ApiKey::DescribeConfigs,
    ApiKey::DescribeLogDirs,
    ApiKey::ListPartitionReassignments,
    ApiKey::UnregisterBroker,
    ApiKey::DescribeAcls,
    ApiKey::CreateAcls,
    ApiKey::DeleteAcls,
    ApiKey::DescribeUserScramCredentials,
    ApiKey::AlterUserScramCredentials,
];

/// Returns the reason to refuse this request during a restore, or None if it may be served.
pub(crate) fn refusal(incoming: &Incoming) -> Option<String> {
    let reason = unfinished_restore_message(&incoming.requests)?;
    let creates_topics = incoming.api == ApiKey::Metadata && incoming.auto_creates_topics();
    (creates_topics || !ALLOWED_DURING_RESTORE.contains(&incoming.api)).then_some(reason)
}

/// Returns a message that names the backup whose restore is unfinished, or None if there is no such restore.
pub(crate) fn unfinished_restore_message(service: &RequestService) -> Option<String> {
    let image = service.local_shards.image.load();
    let backup = image.restoring_backup()?;
    Some(format!("the restore of backup {backup} is unfinished; if `klamm restore` has ended, run it again"))
}
