//! The controller's part in restoring individual topics into a running cluster (`docs/adr/0054`).
//!
//! Invariant: a topic is marked as restoring before it is created, and is never marked again once the mark is cleared. So no client has
//! written to a partition that an import replaces.

use klamm_api::backup::{self as api, Failure};
use klamm_cluster::{Command, NewTopic};
use klamm_model::TopicId;
use klamm_protocol::ErrorCode;

use super::{
    Caller,
    restore::{check_part_size, plan_restored_topic, reserve_offsets, submit},
    topic_id,
};
use crate::{BackupService, Operation, Resource, request::restoring};

/// The maximum length of a restore's name, in bytes.
const RESTORE_NAME_BYTES_MAX: usize = 512;

pub(super) async fn create_closed_topic(
    caller: &Caller,
    request: api::CreateClosedTopic,
) -> Result<api::ClosedTopic, Failure> {
    let (service, name) = (&caller.service, &request.topic.name);
    caller.require(Operation::Alter, Resource::Cluster)?;
    caller.require(Operation::Write, Resource::Topic(name))?;
    if !caller.may(Operation::Create, Resource::Cluster) {
        caller.require(Operation::Create, Resource::Topic(name))?;
    }
    require_controller(service).await?;
    if let Some(reason) = restoring::unfinished_restore_message(&service.requests) {
        return Err(Failure::fatal(reason));
    }
    if !(1..=RESTORE_NAME_BYTES_MAX).contains(&request.restore.len())
        || request.restore.contains(char::is_control)
    {
        return Err(Failure::fatal("the backup's id is malformed"));
    }
    check_part_size(service, request.part_bytes_max)?;
    let (new, notes) = plan_restored_topic(service, &request.topic)?;
    let id = match topic_from_earlier_run(service, &request)? {
        Some(id) => id,
        None => {
            let id = TopicId(service.env.entropy.bytes16());
            service
                .controller
                .check_name_not_reserved(&new.name)
                .and(service.controller.check_name_available(&new.name))
                .map_err(|(_, reason)| Failure::fatal(reason))?;
            if !request.validate_only {
                submit_closed_topic(caller, NewTopic { id, ..new }, &request.restore).await?;
            }
            id
        }
    };
    if !request.validate_only {
        reserve_offsets(service, id, &request.ends).await?;
    }
    Ok(api::ClosedTopic { id: id.0.to_vec(), notes })
}

/// Confirms that this broker is still the controller, so that its metadata is current.
async fn require_controller(service: &BackupService) -> Result<(), Failure> {
    service
        .local_shards
        .cluster()
        .map_err(Failure::retriable)?
        .prove_ownership()
        .await
        .map(drop)
        .map_err(Failure::retriable)
}

/// Returns the id of the topic if an earlier run of this restore created it. Any other topic with that name is an error.
fn topic_from_earlier_run(
    service: &BackupService,
    request: &api::CreateClosedTopic,
) -> Result<Option<TopicId>, Failure> {
    let (image, name) = (service.local_shards.image.load(), &request.topic.name);
    let Some(topic) = image.topic_named(name) else { return Ok(None) };
    match image.restoring_topic(topic.id) {
        Some(restore) if restore == request.restore => Ok(Some(topic.id)),
        Some(restore) => Err(Failure::fatal(format!(
            "topic {name} has an unfinished restore ({restore}); repeat that command, or delete the topic"
        ))),
        None => Err(Failure::fatal(format!(
            "topic {name} exists; restore it under another name with --topic OLD=NEW, or delete it first"
        ))),
    }
}

async fn submit_closed_topic(caller: &Caller, new: NewTopic, restore: &str) -> Result<(), Failure> {
    let (service, name) = (&caller.service, new.name.clone());
    submit(service, vec![Command::mark_topic_restoring(new.id, restore)]).await?;
    match service.controller.create_topic(new).await {
        Ok(()) => {
            caller.audit("topic restore begun", name.as_str());
            Ok(())
        }
        // The retry checks whether the topic belongs to this restore.
        Err((ErrorCode::REQUEST_TIMED_OUT | ErrorCode::TOPIC_ALREADY_EXISTS, reason)) => {
            Err(Failure::retriable(reason))
        }
        Err((_, reason)) => Err(Failure::fatal(reason)),
    }
}

pub(super) async fn open_restored_topics(
    caller: &Caller,
    request: api::OpenTopics,
) -> Result<api::RestoreWarnings, Failure> {
    let service = &caller.service;
    caller.require(Operation::Alter, Resource::Cluster)?;
    require_controller(service).await?;
    let (image, mut ids, mut names) = (service.local_shards.image.load(), Vec::new(), Vec::new());
    for id in &request.ids {
        let topic = image
            .topic(topic_id(id)?)
            .ok_or_else(|| Failure::fatal("a topic was deleted during its restore"))?;
        caller.require(Operation::Write, Resource::Topic(topic.name.as_str()))?;
        ids.push(topic.id);
        names.push(topic.name.as_str());
    }
    submit(service, vec![image.unmark_restoring_topics(&ids)]).await?;
    names.into_iter().for_each(|name| caller.audit("topic restored", name));
    Ok(api::RestoreWarnings::default())
}
