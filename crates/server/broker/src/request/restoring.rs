//! Closes a cluster to clients while a backup is restored into it: nobody reads half of the data, or writes between them.

use klamm_protocol::ApiKey;

use crate::{Broker, request::context::Incoming};

/// What administrators need meanwhile. None of it reaches records, topics or groups.
const ALLOWED: [ApiKey; 15] = [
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

/// Why a request is not served now.
pub(crate) fn refusal(incoming: &Incoming) -> Option<String> {
    let why = unfinished(&incoming.broker)?;
    let creates_topics = incoming.api == ApiKey::Metadata && incoming.auto_creates_topics();
    (creates_topics || !ALLOWED.contains(&incoming.api)).then_some(why)
}

/// Says which restore is unfinished, if one is.
pub(crate) fn unfinished(broker: &Broker) -> Option<String> {
    let image = broker.local_shards.image.load();
    let backup = image.restoring_backup()?;
    Some(format!("the restore of backup {backup} is unfinished; if `klamm restore` has ended, run it again"))
}
