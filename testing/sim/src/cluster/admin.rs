//! Creates the topics of a run, and requests producer ids.

use klamm_checker::Event;
use klamm_protocol::{CreateTopicsRequest, ErrorCode, InitProducerIdRequest, create_topics::CreatableTopic};

use crate::{
    client::{Client, Lost},
    guide::Guide,
    model::{Life, Shared},
};

/// Retriable errors of a cluster that has no controller now, or one that can't write.
pub(super) fn passes(error: ErrorCode) -> bool {
    crate::client::passes(error)
        || [
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ErrorCode::NETWORK_EXCEPTION,
        ]
        .contains(&error)
}

/// Creates a topic of the model, however long it takes.
pub(super) async fn create(guide: &mut Guide, model: &Shared, topic: usize) {
    let mut again = false;
    loop {
        let mut client = guide.any().await;
        match try_to_create(&mut client, model, topic, again).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(lost) => model.borrow_mut().lost(&guide.name, &lost),
        }
        again = true;
        guide.pause(100).await;
    }
}

async fn try_to_create(client: &mut Client, model: &Shared, topic: usize, again: bool) -> Result<bool, Lost> {
    let (name, partitions, factor) = {
        let topic = &model.borrow().topics[topic];
        (topic.name.clone(), topic.parts.len() as i32, topic.factor)
    };
    let topics = vec![CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor: factor,
        ..Default::default()
    }];
    let request = CreateTopicsRequest { topics, timeout_ms: 30_000, ..Default::default() };
    let reply = client.call(7, &request).await?;
    let response = reply.decode::<CreateTopicsRequest<'_>>()?;
    let [result] = &response.topics[..] else { return Err(Lost::BadResponse("not one topic".to_owned())) };
    let mut model = model.borrow_mut();
    match result.error_code {
        ErrorCode::NONE => {}
        ErrorCode::TOPIC_ALREADY_EXISTS if again => {}
        // Not all brokers have registered yet.
        ErrorCode::INVALID_REPLICATION_FACTOR if factor > 1 => return Ok(false),
        error if passes(error) => return Ok(false),
        error => model.refuse(format!("topic {topic} is not created: {error:?}")),
    }
    model.operations += 1;
    model.topics[topic].life = Life::Live;
    Ok(true)
}

/// A producer id that nobody else has.
pub(super) async fn producer_id(guide: &mut Guide, model: &Shared) -> (i64, i16) {
    loop {
        let mut client = guide.any().await;
        match try_for_id(&mut client, model).await {
            Ok(Some(id)) => return id,
            Ok(None) => {}
            Err(lost) => model.borrow_mut().lost(&guide.name, &lost),
        }
        guide.pause(100).await;
    }
}

async fn try_for_id(client: &mut Client, model: &Shared) -> Result<Option<(i64, i16)>, Lost> {
    let request = InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: -1,
        producer_id: -1,
        producer_epoch: -1,
    };
    let reply = client.call(4, &request).await?;
    let response = reply.decode::<InitProducerIdRequest<'_>>()?;
    let mut model = model.borrow_mut();
    match response.error_code {
        ErrorCode::NONE => model.record(Event::ProducerId { id: response.producer_id }),
        error if passes(error) => return Ok(None),
        error => model.refuse(format!("no producer id: {error:?}")),
    }
    Ok(Some((response.producer_id, response.producer_epoch)))
}
