//! The controller's part in the restore of single topics into a running cluster (`docs/adr/0054`).
//!
//! Invariant: a topic is marked before it is created, and never again once its mark is gone. So no client has written to a
//! partition that an import replaces.

use klamm_backup_api::{self as api, Failure};
use klamm_cluster::{Command, NewTopic};
use klamm_model::TopicId;
use klamm_protocol::ErrorCode;

use super::{
    Caller,
    restore::{check_part_size, plan, reserve_offsets, submit},
    topic_id,
};
use crate::{Broker, Operation, Resource, request::restoring};

/// The longest name of a restore, in bytes.
const RESTORE_BYTES_MAX: usize = 512;

pub(super) async fn create(
    caller: &Caller,
    request: api::CreateClosedTopic,
) -> Result<api::ClosedTopic, Failure> {
    let (broker, name) = (&caller.broker, &request.topic.name);
    caller.require(Operation::Alter, Resource::Cluster)?;
    caller.require(Operation::Write, Resource::Topic(name))?;
    if !caller.may(Operation::Create, Resource::Cluster) {
        caller.require(Operation::Create, Resource::Topic(name))?;
    }
    require_controller(broker).await?;
    if let Some(why) = restoring::unfinished(broker) {
        return Err(Failure::fatal(why));
    }
    if !(1..=RESTORE_BYTES_MAX).contains(&request.restore.len()) || request.restore.contains(char::is_control)
    {
        return Err(Failure::fatal("the backup's id is malformed"));
    }
    check_part_size(broker, request.part_bytes_max)?;
    let (new, notes) = plan(broker, &request.topic)?;
    let id = match earlier_topic(broker, &request)? {
        Some(id) => id,
        None => {
            let id = TopicId(broker.env.entropy.bytes16());
            broker
                .check_unreserved(&new.name)
                .and(broker.check_name(&new.name))
                .map_err(|(_, why)| Failure::fatal(why))?;
            if !request.validate_only {
                create_closed(caller, NewTopic { id, ..new }, &request.restore).await?;
            }
            id
        }
    };
    if !request.validate_only {
        reserve_offsets(broker, id, &request.ends).await?;
    }
    Ok(api::ClosedTopic { id: id.0.to_vec(), notes })
}

/// Makes sure that this broker's metadata is the newest.
async fn require_controller(broker: &Broker) -> Result<(), Failure> {
    broker.local_shards.cluster().map_err(Failure::retriable)?.proven().await.map(drop).map_err(Failure::retriable)
}

/// The topic that an earlier run of this restore has created. Any other topic of that name is an error.
fn earlier_topic(broker: &Broker, request: &api::CreateClosedTopic) -> Result<Option<TopicId>, Failure> {
    let (image, name) = (broker.local_shards.image.load(), &request.topic.name);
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

async fn create_closed(caller: &Caller, new: NewTopic, restore: &str) -> Result<(), Failure> {
    let (broker, name) = (&caller.broker, new.name.clone());
    submit(broker, vec![Command::mark_topic(new.id, restore)]).await?;
    match broker.create_topic(new).await {
        Ok(()) => {
            caller.audit("topic restore begun", name.as_str());
            Ok(())
        }
        // The next try sees whose topic it is.
        Err((ErrorCode::REQUEST_TIMED_OUT | ErrorCode::TOPIC_ALREADY_EXISTS, why)) => {
            Err(Failure::retriable(why))
        }
        Err((_, why)) => Err(Failure::fatal(why)),
    }
}

pub(super) async fn open(caller: &Caller, request: api::OpenTopics) -> Result<api::Notes, Failure> {
    let broker = &caller.broker;
    caller.require(Operation::Alter, Resource::Cluster)?;
    require_controller(broker).await?;
    let (image, mut ids, mut names) = (broker.local_shards.image.load(), Vec::new(), Vec::new());
    for id in &request.ids {
        let topic = image
            .topic(topic_id(id)?)
            .ok_or_else(|| Failure::fatal("a topic was deleted during its restore"))?;
        caller.require(Operation::Write, Resource::Topic(topic.name.as_str()))?;
        ids.push(topic.id);
        names.push(topic.name.as_str());
    }
    submit(broker, vec![image.unmark_topics(&ids)]).await?;
    names.into_iter().for_each(|name| caller.audit("topic restored", name));
    Ok(api::Notes::default())
}
