//! The private API for backup and restore (`klamm_api::backup`, `docs/adr/0026`). Its key is not an [`ApiKey`](klamm_protocol::ApiKey), so
//! it has its own dispatch.
//!
//! Contract: every call needs ClusterAction or Alter on the cluster, and restore calls need Alter. Records, offsets, tables and exported
//! subjects also need permissions on their topic or group. Quotas do not apply.
//!
//! Code map: `catalog`, `cut` and `read` serve backups. `restore`, `topics` and `import` serve restores. `registry`, `share_groups` and
//! `tables` serve both. `check` serves `klamm cluster check`.

mod catalog;
mod check;
mod cut;
mod import;
mod read;
mod registry;
mod restore;
pub(crate) mod service;
mod share_groups;
pub(crate) mod tables;
mod topics;

use std::sync::Arc;

use bytes::Bytes;
use klamm_api::backup::{self as api, Call, Envelope, Failure, PartitionKey};
use klamm_model::{PartitionId, TopicId};
use prost::Message;

use crate::{
    BackupService, Operation, Resource,
    observability::{access_log::resource_name, audit},
    request::private_api::{self, PrivateApi, Request, Response},
};

pub(crate) const PRIVATE_API: PrivateApi = PrivateApi {
    key_and_version: (api::API_KEY, api::API_VERSION),
    call_name: "backup call",
    response_name: "the response to a backup call",
    handle,
};

fn handle(caller: private_api::Caller, request: Request) -> Option<Response> {
    let caller = Caller {
        service: Arc::clone(&caller.broker.backups),
        principal: caller.principal,
        peer: caller.peer,
    };
    let call = Envelope::decode(request.body)?;
    Some(Box::pin(async move {
        let response = dispatch(&caller, call).await;
        response.unwrap_or_else(|failure| Envelope::encode(api::FAILURE_TAG, &failure, Vec::new()))
    }))
}

async fn dispatch(caller: &Caller, call: Envelope) -> Result<Vec<Bytes>, Failure> {
    if !caller.may(Operation::ClusterAction, Resource::Cluster) {
        caller.require(Operation::Alter, Resource::Cluster)?;
    }
    let Envelope { tag, message, payload } = call;
    Ok(match tag {
        api::Probe::METHOD => encode_reply(&catalog::probe(&caller.service)?),
        api::ExportCatalog::METHOD => encode_reply(&catalog::export(caller, decode_request(message)?).await?),
        api::HoldCommits::METHOD => encode_reply(&cut::hold_commits(caller, decode_request(message)?).await?),
        api::ReleaseCommits::METHOD => {
            encode_reply(&cut::release_commits(&caller.service, decode_request(message)?).await?)
        }
        api::ReadGroups::METHOD => encode_reply(&cut::read_groups(caller, decode_request(message)?)?),
        api::ReadLogEnds::METHOD => encode_reply(&cut::read_log_ends(&caller.service).await),
        api::ReadBatches::METHOD => {
            let (batches, pieces) = read::read(caller, decode_request(message)?).await?;
            Envelope::encode(api::REPLY_TAG, &batches, pieces)
        }
        api::Check::METHOD => encode_reply(&check::check(caller, decode_request(message)?).await?),
        api::ListFiles::METHOD => {
            encode_reply(&tables::list(&caller.service, decode_request(message)?).await?)
        }
        api::ReadFile::METHOD => {
            let bytes = tables::read(caller, decode_request(message)?).await?;
            let chunk = api::FileChunk { is_missing: bytes.is_none() };
            Envelope::encode(api::REPLY_TAG, &chunk, Vec::from_iter(bytes))
        }
        api::ExportRegistry::METHOD => {
            let (exported, pieces) = registry::export(caller, decode_request(message)?).await?;
            Envelope::encode(api::REPLY_TAG, &exported, pieces)
        }
        api::BeginRestore::METHOD => encode_reply(&restore::begin(caller, decode_request(message)?).await?),
        api::ImportRegistry::METHOD => {
            encode_reply(&registry::import(caller, decode_request(message)?, payload).await?)
        }
        api::CreateTopic::METHOD => {
            encode_reply(&restore::create_topic(caller, decode_request(message)?).await?)
        }
        api::CreateClosedTopic::METHOD => {
            encode_reply(&topics::create_closed_topic(caller, decode_request(message)?).await?)
        }
        api::OpenTopics::METHOD => {
            encode_reply(&topics::open_restored_topics(caller, decode_request(message)?).await?)
        }
        api::ImportBatches::METHOD => {
            encode_reply(&import::import_batches(caller, decode_request(message)?, payload).await?)
        }
        api::CommitGroups::METHOD => {
            encode_reply(&import::restore_groups(caller, decode_request(message)?).await?)
        }
        api::WriteFile::METHOD => {
            encode_reply(&tables::write(caller, decode_request(message)?, payload).await?)
        }
        api::FinishRestore::METHOD => encode_reply(&restore::finish(caller, decode_request(message)?).await?),
        other => {
            return Err(Failure::fatal(format!("this broker does not know backup call {other}; upgrade it")));
        }
    })
}

fn decode_request<C: Call>(message: Bytes) -> Result<C, Failure> {
    C::decode(message).map_err(|error| Failure::fatal(format!("a malformed backup call: {error}")))
}

fn encode_reply(message: &impl Message) -> Vec<Bytes> {
    Envelope::encode(api::REPLY_TAG, message, Vec::new())
}

fn topic_id(bytes: &[u8]) -> Result<TopicId, Failure> {
    <[u8; 16]>::try_from(bytes).map(TopicId).map_err(|_| Failure::fatal("a topic's id has 16 bytes"))
}

fn partition_id(key: &PartitionKey) -> Result<PartitionId, Failure> {
    Ok(PartitionId { topic: topic_id(&key.topic_id)?, index: key.index })
}

fn not_leader_failure() -> Failure {
    Failure::retriable("this broker does not lead the partition")
}

fn store_full_failure() -> Failure {
    Failure::fatal("the broker's store is full; make room, and run the restore again")
}

/// The authenticated client of a call.
struct Caller {
    service: Arc<BackupService>,
    principal: crate::Principal,
    peer: std::net::SocketAddr,
}

impl Caller {
    fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.service.access.may(&self.principal, self.peer.ip(), operation, resource)
    }

    /// Fails the call if the caller lacks a permission. A backup never silently omits resources that the caller can't access.
    fn require(&self, operation: Operation, resource: Resource<'_>) -> Result<(), Failure> {
        if self.service.access.authorize(&self.principal, self.peer, operation, resource) {
            return Ok(());
        }
        let resource_text = resource_name(resource);
        let reason = format!("{} lacks the right {} on {resource_text}", self.principal, operation.name());
        Err(Failure::fatal(format!("{reason}; `klamm acl allow` grants it")))
    }

    /// Rejects a restore call unless the caller may alter the cluster and the cluster is restoring that backup.
    fn require_restoring(&self, backup: &str) -> Result<(), Failure> {
        self.require(Operation::Alter, Resource::Cluster)?;
        let image = self.service.local_shards.image.load();
        if image.restoring_backup() == Some(backup) {
            Ok(())
        } else if image.restored_backup() == Some(backup) {
            Err(Failure::fatal("another run has finished this restore"))
        } else {
            // This broker's metadata may not show yet that the restore has started.
            Err(Failure::retriable(format!("this cluster is not restoring backup {backup}")))
        }
    }

    fn audit(&self, step: &str, subject: &str) {
        audit::backup_step(&self.service.audit, &self.principal, self.peer, step, subject);
    }
}
