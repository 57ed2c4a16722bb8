//! A topic that is made, written, read and deleted, again and again under the same name. Each one begins empty: what is late of an
//! earlier one, on whichever broker, does nothing to it.

use std::{cell::Cell, rc::Rc, time::Duration};

use futures_util::future::join_all;
use klamm_protocol::{
    CreateTopicsRequest, DeleteTopicsRequest, ErrorCode, MetadataRequest, Uuid,
    create_topics::CreatableTopic, delete_topics::DeleteTopicState, metadata::MetadataRequestTopic,
};

use super::{admin::passes, reader::Reader, writer::Writer};
use crate::{
    client::{Client, Lost},
    guide::Guide,
    model::{Life, Shared},
};

/// The client that creates and deletes the topic.
pub(super) struct TopicChurn {
    pub(super) guide: Guide,
    pub(super) model: Shared,
    pub(super) name: String,
    /// When the last topic is made, in virtual milliseconds.
    pub(super) until_ms: u64,
    /// How many writers of other topics have begun, and how many there are.
    pub(super) begun: (Rc<Cell<usize>>, usize),
}

impl TopicChurn {
    pub(super) async fn run(mut self) {
        // Producers that are older than a deletion may be judged less strictly where they begin (ADR 0010).
        while self.begun.0.get() < self.begun.1 && !self.is_over() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        while !self.is_over() {
            let partitions = self.guide.rng.within(1..4) as u32;
            let topic = self.model.borrow_mut().add_topic(self.name.clone(), partitions, Vec::new());
            let id = self.create(partitions as i32).await;
            self.model.borrow_mut().topics[topic].life = Life::Live;
            self.fill(topic).await;
            self.delete(id, true).await;
            self.guide.log.count("work: topics made and deleted", 1);
            self.guide.pause(1000).await;
        }
    }

    fn is_over(&self) -> bool {
        self.guide.log.millis() >= self.until_ms
    }

    /// Writes into all partitions, and reads them.
    async fn fill(&mut self, topic: usize) {
        let parts = self.model.borrow().topics[topic].parts.clone();
        let until_ms = self.guide.log.millis() + self.guide.rng.within(1..3000);
        let (mut writers, mut readers) = (Vec::new(), Vec::new());
        for (index, part) in (0..).zip(parts) {
            let (guide, model, topic) =
                (self.guide.another(format!("writer{}", part.0)), self.model.clone(), self.name.clone());
            let (in_flight_max, begun) = (1, Rc::default());
            writers.push(Writer { guide, model, part, topic, index, until_ms, in_flight_max, begun });
            let (guide, model, topic) =
                (self.guide.another(format!("reader{}", part.0)), self.model.clone(), self.name.clone());
            readers.push(Reader { guide, model, part, topic, index, is_late: true, rack: String::new() });
        }
        join_all(writers.into_iter().map(Writer::run)).await;
        join_all(readers.into_iter().map(Reader::run)).await;
    }

    /// Makes the topic, however long it takes. One that is there already was made by a request that arrived late: it goes.
    async fn create(&mut self, partitions: i32) -> Uuid {
        loop {
            let mut client = self.guide.any().await;
            match try_to_create(&mut client, &self.name, partitions).await {
                Ok((ErrorCode::NONE, id)) => return id,
                Ok((ErrorCode::TOPIC_ALREADY_EXISTS, _)) => {
                    if let Ok(Some(id)) = find(&mut client, &self.name).await {
                        self.delete(id, false).await;
                    }
                }
                Ok((error, _)) if passes(error) => {}
                Ok((error, _)) => self.refuse("is not made", error),
                Err(lost) => self.model.borrow_mut().lost(&self.guide.name, &lost),
            }
            self.guide.pause(100).await;
        }
    }

    /// Deletes a topic. `is_there`: it can't have gone by itself.
    async fn delete(&mut self, id: Uuid, mut is_there: bool) {
        loop {
            let mut client = self.guide.any().await;
            match try_to_delete(&mut client, id).await {
                Ok(ErrorCode::NONE) => return,
                Ok(ErrorCode::UNKNOWN_TOPIC_ID) if !is_there => return,
                Ok(error) if passes(error) => {}
                Ok(error) => self.refuse("is not deleted", error),
                Err(lost) => self.model.borrow_mut().lost(&self.guide.name, &lost),
            }
            is_there = false;
            self.guide.pause(100).await;
        }
    }

    fn refuse(&self, what: &str, error: ErrorCode) {
        self.model.borrow_mut().refuse(format!("topic {} {what}: {error:?}", self.name));
    }
}

pub(super) async fn try_to_create(
    client: &mut Client,
    name: &str,
    partitions: i32,
) -> Result<(ErrorCode, Uuid), Lost> {
    let topic = CreatableTopic {
        name: name.to_owned().into(),
        num_partitions: partitions,
        replication_factor: -1,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    let reply = client.call(7, &request).await?;
    let response = reply.decode::<CreateTopicsRequest<'_>>()?;
    let [result] = &response.topics[..] else { return Err(Lost::BadResponse("not one topic".to_owned())) };
    Ok((result.error_code, result.topic_id))
}

pub(super) async fn try_to_delete(client: &mut Client, topic_id: Uuid) -> Result<ErrorCode, Lost> {
    let topics = vec![DeleteTopicState { name: None, topic_id }];
    let request = DeleteTopicsRequest { topics, timeout_ms: 30_000, ..Default::default() };
    let reply = client.call(6, &request).await?;
    let response = reply.decode::<DeleteTopicsRequest<'_>>()?;
    let [result] = &response.responses[..] else { return Err(Lost::BadResponse("not one topic".to_owned())) };
    Ok(result.error_code)
}

/// The id of the topic that has this name now, as far as the broker knows.
async fn find(client: &mut Client, name: &str) -> Result<Option<Uuid>, Lost> {
    let topics =
        Some(vec![MetadataRequestTopic { topic_id: Uuid::ZERO, name: Some(name.to_owned().into()) }]);
    let reply = client.call(12, &MetadataRequest { topics, ..Default::default() }).await?;
    let response = reply.decode::<MetadataRequest<'_>>()?;
    Ok(response.topics.first().filter(|topic| topic.error_code.is_ok()).map(|topic| topic.topic_id))
}
