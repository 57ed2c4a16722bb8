//! The private API for backup and restore (`klamm-backup-api`, `docs/adr/0026`). Its key is no [`ApiKey`](klamm_protocol::ApiKey),
//! so it has its own dispatch.
//!
//! Contract: every call needs ClusterAction or Alter on the cluster, and those of a restore need Alter. Records, offsets,
//! tables and exported subjects also need the rights of their topic or group. Quotas do not apply.
//!
//! Code map: `catalog`, `cut` and `read` serve a backup; `restore`, `topics` and `import` a restore; `registry`, `share_groups` and `tables` both.
//! `check` serves `klamm cluster check`.

mod catalog;
mod check;
mod cut;
mod import;
mod read;
mod registry;
mod restore;
mod share_groups;
pub(crate) mod tables;
mod topics;

use bytes::Bytes;
use klamm_backup_api::{self as api, Call, Envelope, Failure, PartitionKey};
use klamm_model::{PartitionId, TopicId};
use prost::Message;

use crate::{
    Operation, Resource,
    observability::{access_log::resource_name, audit},
    request::private_api::{Caller, PrivateApi, Request, Response},
};

pub(crate) const PRIVATE_API: PrivateApi = PrivateApi {
    key_and_version: (api::API_KEY, api::API_VERSION),
    call_name: "backup call",
    response_name: "the response to a backup call",
    handle,
};

fn handle(caller: Caller, request: Request) -> Option<Response> {
    let call = Envelope::decode(request.body)?;
    Some(Box::pin(async move {
        let response = dispatch(&caller, call).await;
        response.unwrap_or_else(|failure| Envelope::encode(api::FAILURE, &failure, Vec::new()))
    }))
}

async fn dispatch(caller: &Caller, call: Envelope) -> Result<Vec<Bytes>, Failure> {
    if !caller.may(Operation::ClusterAction, Resource::Cluster) {
        caller.require(Operation::Alter, Resource::Cluster)?;
    }
    let Envelope { tag, message, payload } = call;
    Ok(match tag {
        api::Probe::METHOD => reply(&catalog::probe(&caller.broker)?),
        api::ExportCatalog::METHOD => reply(&catalog::export(caller, request(message)?).await?),
        api::Hold::METHOD => reply(&cut::hold(caller, request(message)?).await?),
        api::Release::METHOD => reply(&cut::release(&caller.broker, request(message)?).await?),
        api::ReadGroups::METHOD => reply(&cut::groups(caller, request(message)?)?),
        api::ReadEnds::METHOD => reply(&cut::ends(&caller.broker).await),
        api::Read::METHOD => {
            let (batches, pieces) = read::read(caller, request(message)?).await?;
            Envelope::encode(api::REPLY, &batches, pieces)
        }
        api::Check::METHOD => reply(&check::check(caller, request(message)?).await?),
        api::ListFiles::METHOD => reply(&tables::list(&caller.broker, request(message)?).await?),
        api::ReadFile::METHOD => {
            let bytes = tables::read(caller, request(message)?).await?;
            let chunk = api::FileChunk { is_missing: bytes.is_none() };
            Envelope::encode(api::REPLY, &chunk, Vec::from_iter(bytes))
        }
        api::ExportRegistry::METHOD => {
            let (exported, pieces) = registry::export(caller, request(message)?).await?;
            Envelope::encode(api::REPLY, &exported, pieces)
        }
        api::Begin::METHOD => reply(&restore::begin(caller, request(message)?).await?),
        api::ImportRegistry::METHOD => reply(&registry::import(caller, request(message)?, payload).await?),
        api::CreateTopic::METHOD => reply(&restore::create_topic(caller, request(message)?).await?),
        api::CreateClosedTopic::METHOD => reply(&topics::create(caller, request(message)?).await?),
        api::OpenTopics::METHOD => reply(&topics::open(caller, request(message)?).await?),
        api::Import::METHOD => reply(&import::batches(caller, request(message)?, payload).await?),
        api::CommitGroups::METHOD => reply(&import::groups(caller, request(message)?).await?),
        api::WriteFile::METHOD => reply(&tables::write(caller, request(message)?, payload).await?),
        api::Finish::METHOD => reply(&restore::finish(caller, request(message)?).await?),
        other => {
            return Err(Failure::fatal(format!("this broker does not know backup call {other}; upgrade it")));
        }
    })
}

fn request<C: Call>(message: Bytes) -> Result<C, Failure> {
    C::decode(message).map_err(|error| Failure::fatal(format!("a malformed backup call: {error}")))
}

fn reply(message: &impl Message) -> Vec<Bytes> {
    Envelope::encode(api::REPLY, message, Vec::new())
}

fn topic_id(bytes: &[u8]) -> Result<TopicId, Failure> {
    <[u8; 16]>::try_from(bytes).map(TopicId).map_err(|_| Failure::fatal("a topic's id has 16 bytes"))
}

fn partition_id(key: &PartitionKey) -> Result<PartitionId, Failure> {
    Ok(PartitionId { topic: topic_id(&key.topic_id)?, index: key.index })
}

fn not_leader() -> Failure {
    Failure::retriable("this broker does not lead the partition")
}

fn no_space() -> Failure {
    Failure::fatal("the broker's store is full; make room, and run the restore again")
}

impl Caller {
    fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.broker.may(&self.principal, self.peer.ip(), operation, resource)
    }

    /// Refuses a caller who lacks a right. Nothing is left out in its place.
    fn require(&self, operation: Operation, resource: Resource<'_>) -> Result<(), Failure> {
        if self.may(operation, resource) {
            return Ok(());
        }
        let on = resource_name(resource);
        let why = format!("{} lacks the right {} on {on}", self.principal, operation.name());
        self.broker.log_backup_denial(&self.principal, self.peer, &why, &on);
        Err(Failure::fatal(format!("{why}; `klamm acl allow` grants it")))
    }

    /// Refuses a call of a restore unless the cluster is restoring that backup.
    fn require_restoring(&self, backup: &str) -> Result<(), Failure> {
        self.require(Operation::Alter, Resource::Cluster)?;
        let image = self.broker.local_shards.image.load();
        if image.restoring_backup() == Some(backup) {
            Ok(())
        } else if image.restored_backup() == Some(backup) {
            Err(Failure::fatal("another run has finished this restore"))
        } else {
            // A follower may not have heard of it yet.
            Err(Failure::retriable(format!("this cluster is not restoring backup {backup}")))
        }
    }

    fn audit(&self, step: &str, subject: &str) {
        audit::backup_step(&self.broker, &self.principal, self.peer, step, subject);
    }
}
