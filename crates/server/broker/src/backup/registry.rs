//! Exports and imports the schema registry, split into the pieces that the registry's own export produces.

use bytes::Bytes;
use klamm_api::backup::{self as api, Failure};
use klamm_cluster::Cluster;
use klamm_env::busy;
use klamm_registry::{Command, Outcome, names};
use klamm_registry_api::HostError;

use super::Caller;
use crate::{Operation, Resource, registry::acl_topic_of_subject};

/// The maximum size of one response. A larger registry takes several calls, and must not change between them.
const EXPORT_BYTES_MAX: usize = 256 << 20;

/// Whether the registry was ever changed. If so, it must be backed up even if it is now empty, because the ids of deleted schemas must not
/// be reused.
pub(super) fn is_registry_used(image: &Cluster) -> bool {
    image.registry().revision() > 0
}

pub(super) async fn export(
    caller: &Caller,
    request: api::ExportRegistry,
) -> Result<(api::ExportRegistryReply, Vec<Bytes>), Failure> {
    let service = &caller.service;
    service
        .local_shards
        .cluster()
        .map_err(Failure::retriable)?
        .prove_ownership()
        .await
        .map_err(Failure::retriable)?;
    let image = service.local_shards.image.load();
    if !is_registry_used(&image) {
        return Ok(Default::default());
    }
    let registry = image.registry();
    let all = busy(|| {
        for (subject, _) in registry.subjects("") {
            caller.require(
                Operation::Describe,
                Resource::Topic(acl_topic_of_subject(names::split(subject).1)),
            )?;
        }
        Ok::<_, Failure>(registry.export())
    })?;
    let (count, mut bytes) = (all.len() as u64, 0);
    let fits = |piece: &Bytes| {
        bytes += piece.len();
        bytes <= EXPORT_BYTES_MAX
    };
    let pieces: Vec<Bytes> = all.into_iter().skip(request.first as usize).take_while(fits).collect();
    let reply = api::ExportRegistryReply {
        revision: registry.revision(),
        schemas: registry.counts().schemas,
        count,
        lengths: pieces.iter().map(|piece| piece.len() as u64).collect(),
    };
    Ok((reply, pieces))
}

pub(super) async fn import(
    caller: &Caller,
    request: api::ImportRegistry,
    piece: Bytes,
) -> Result<api::RestoreWarnings, Failure> {
    caller.require_restoring(&request.backup)?;
    caller.require(Operation::AlterConfigs, Resource::Cluster)?;
    match caller.service.registry.submit_to_registry(Command::Restore(piece)).await {
        Ok(Outcome::Done) => {
            caller.audit("schemas restored", &request.backup);
            Ok(api::RestoreWarnings::default())
        }
        Ok(Outcome::NotRestored(reason)) | Err(HostError::Refused(reason)) => {
            Err(Failure::fatal(format!("the schemas can't be restored: {reason}")))
        }
        Ok(other) => Err(Failure::fatal(format!("the controller refused the schemas: {other:?}"))),
        Err(HostError::Unavailable(reason)) => Err(Failure::retriable(reason)),
    }
}
