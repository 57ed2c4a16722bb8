//! Forks a topic again and again. Each fork has exactly what its source had, whatever becomes of the brokers and of the segments that
//! both share.

use klamm_checker::{Part, Value};
use klamm_protocol::{
    CreateTopicsRequest, ErrorCode, FetchRequest,
    create_topics::{CreatableTopic, CreatableTopicConfig},
};

use super::{admin::passes, reader::request};
use crate::{
    batch::values,
    client::{Client, Lost},
    guide::Guide,
    model::Shared,
};

/// The longest time between two forks, in milliseconds.
const PAUSE_MS: u64 = 8000;

pub(super) struct Forker {
    pub(super) guide: Guide,
    pub(super) model: Shared,
    pub(super) topic: String,
    /// The topic's partitions, by index.
    pub(super) parts: Vec<Part>,
    /// When the last fork is made, in virtual milliseconds.
    pub(super) until_ms: u64,
}

impl Forker {
    pub(super) async fn run(mut self) {
        for number in 0.. {
            self.guide.pause(PAUSE_MS).await;
            if self.guide.log.millis() >= self.until_ms {
                return;
            }
            let (source, fork) = (self.topic.clone(), format!("fork{number}"));
            let mut before = Vec::new();
            for index in 0..self.parts.len() {
                before.push(self.end(&source, index).await);
            }
            self.fork(&fork).await;
            for (index, before) in before.into_iter().enumerate() {
                self.compare(&fork, index, before).await;
            }
            self.guide.log.count("work: forks compared with their source", 1);
        }
    }

    async fn compare(&mut self, fork: &str, index: usize, before: i64) {
        let source = self.topic.clone();
        let end = self.end(fork, index).await;
        let (copy, original) = (self.read(fork, index, end).await, self.read(&source, index, end).await);
        let mut model = self.model.borrow_mut();
        if end < before {
            model.refuse(format!("{fork}-{index} ends at {end}, and its source had {before} records before"));
        }
        if copy != original {
            let differs = copy.iter().zip(&original).position(|(copy, original)| copy != original);
            let (copy, original) = (copy.len(), original.len());
            model.refuse(format!(
                "{fork}-{index} has {copy} records and its source {original}; record {differs:?} differs"
            ));
        }
    }

    /// Makes the fork, however long it takes. Its name is new: if it is there, an earlier request made it.
    async fn fork(&mut self, name: &str) {
        loop {
            let mut client = self.guide.any().await;
            match try_to_fork(&mut client, &self.topic, name).await {
                Ok(ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS) => return,
                // A partition of the source has no leader now.
                Ok(ErrorCode::LEADER_NOT_AVAILABLE) => {}
                Ok(error) if passes(error) => {}
                Ok(error) => {
                    let what = format!("{name} can't be forked: {error:?}");
                    self.model.borrow_mut().refuse(what);
                    return;
                }
                Err(lost) => self.model.borrow_mut().lost(&self.guide.name, &lost),
            }
            self.guide.pause(200).await;
        }
    }

    async fn end(&mut self, topic: &str, index: usize) -> i64 {
        loop {
            let mut client = self.guide.leader(topic, index as i32).await;
            match client.log_end(topic, index as i32).await {
                Ok(Ok(end)) => return end,
                Ok(Err(_)) => {}
                Err(lost) => self.model.borrow_mut().lost(&self.guide.name, &lost),
            }
            self.guide.pause(100).await;
        }
    }

    /// All records of a partition below an offset.
    async fn read(&mut self, topic: &str, index: usize, end: i64) -> Vec<(i64, Value)> {
        let mut all = Vec::new();
        loop {
            let mut client = self.guide.leader(topic, index as i32).await;
            match self.read_from(&mut client, topic, index, end, &mut all).await {
                Ok(true) => return all,
                Ok(false) => {}
                Err(lost) => self.model.borrow_mut().lost(&self.guide.name, &lost),
            }
            self.guide.pause(100).await;
        }
    }

    /// Whether it came to the end.
    async fn read_from(
        &mut self,
        client: &mut Client,
        topic: &str,
        index: usize,
        end: i64,
        all: &mut Vec<(i64, Value)>,
    ) -> Result<bool, Lost> {
        loop {
            let next = all.last().map_or(0, |(offset, _)| offset + 1);
            if next >= end {
                all.retain(|(offset, _)| *offset < end);
                return Ok(true);
            }
            let fetch = request(&mut self.guide.rng, topic, index as i32, next);
            let reply = client.call(11, &fetch).await?;
            let response = reply.decode::<FetchRequest<'_>>()?;
            let result = response.responses.first().and_then(|topic| topic.partitions.first());
            let result = result.ok_or_else(|| Lost::BadResponse("not one partition".to_owned()))?;
            if result.error_code.is_err() {
                return Ok(false);
            }
            let records = result.records.as_ref().map(|records| records.in_frame(reply.frame()));
            all.extend(
                values(&records.unwrap_or_default(), self.parts[index], next).map_err(Lost::BadResponse)?,
            );
        }
    }
}

async fn try_to_fork(client: &mut Client, source: &str, name: &str) -> Result<ErrorCode, Lost> {
    let fork = CreatableTopicConfig { name: "klamm.fork".into(), value: Some(source.to_owned().into()) };
    let topic = CreatableTopic {
        name: name.to_owned().into(),
        num_partitions: -1,
        replication_factor: -1,
        configs: vec![fork],
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    let reply = client.call(7, &request).await?;
    let response = reply.decode::<CreateTopicsRequest<'_>>()?;
    let [result] = &response.topics[..] else { return Err(Lost::BadResponse("not one topic".to_owned())) };
    Ok(result.error_code)
}
