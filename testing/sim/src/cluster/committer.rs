//! Commits offsets of a group without members, and reads them back.

use klamm_checker::{Event, Part};
use klamm_protocol::{
    ErrorCode, OffsetCommitRequest,
    offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
};

use crate::{
    client::{Client, Lost},
    guide::Guide,
    model::{Phase, Shared},
};

/// A group's only committer.
pub(super) struct Committer {
    pub(super) guide: Guide,
    pub(super) model: Shared,
    pub(super) group: String,
    pub(super) topic: String,
    /// The topic's partitions, by index.
    pub(super) parts: Vec<Part>,
}

impl Committer {
    /// Until the producers are done, and once more after that.
    pub(super) async fn run(mut self) {
        let mut offset = 0;
        let mut is_last = false;
        while !is_last {
            let mut client = self.guide.coordinator(&self.group).await;
            loop {
                is_last = self.model.borrow().phase == Phase::Reading;
                match self.step(&mut client, &mut offset, is_last).await {
                    Ok(true) if is_last => return,
                    Ok(true) => self.guide.pause(40).await,
                    Ok(false) => break,
                    Err(lost) => {
                        self.model.borrow_mut().lost(&self.guide.name, &lost);
                        break;
                    }
                }
            }
            is_last = false;
            self.guide.pause(50).await;
        }
    }

    /// A commit of a partition's offset, or a look at them all. Whether the broker is the coordinator.
    async fn step(&mut self, client: &mut Client, offset: &mut i64, looks: bool) -> Result<bool, Lost> {
        if looks || self.guide.rng.one_in(3) {
            return self.look(client).await;
        }
        *offset += 1;
        let index = self.guide.rng.within(0..self.parts.len() as u64) as usize;
        let commit = self.model.borrow_mut().next_commit();
        self.record(Event::CommitInvoke {
            commit,
            group: self.group.clone(),
            generation: None,
            part: self.parts[index],
            offset: Some(*offset),
        });
        match self.commit(client, index as i32, *offset).await {
            Ok(ErrorCode::NONE) => {
                self.record(Event::CommitOk { commit });
                Ok(true)
            }
            Ok(error) => {
                self.record(Event::CommitInfo { commit });
                Ok(self.is_coordinator("a commit", error))
            }
            Err(lost) => {
                self.record(Event::CommitInfo { commit });
                Err(lost)
            }
        }
    }

    async fn look(&mut self, client: &mut Client) -> Result<bool, Lost> {
        let indexes: Vec<i32> = (0..self.parts.len() as i32).collect();
        let begun = self.model.borrow().checker.events();
        match client.committed(&self.group, &self.topic, &indexes).await? {
            Ok(offsets) => {
                for (part, offset) in self.parts.iter().zip(offsets) {
                    self.record(Event::Committed { group: self.group.clone(), part: *part, begun, offset });
                }
                Ok(true)
            }
            Err(error) => Ok(self.is_coordinator("a look at offsets", error)),
        }
    }

    async fn commit(&self, client: &mut Client, index: i32, offset: i64) -> Result<ErrorCode, Lost> {
        let partition = OffsetCommitRequestPartition {
            partition_index: index,
            committed_offset: offset,
            committed_metadata: Some("".into()),
            ..Default::default()
        };
        let topic = OffsetCommitRequestTopic {
            name: self.topic.clone().into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: self.group.clone().into(),
            generation_id_or_member_epoch: -1,
            topics: vec![topic],
            ..Default::default()
        };
        let reply = client.call(8, &request).await?;
        let response = reply.decode::<OffsetCommitRequest<'_>>()?;
        let result = response.topics.first().and_then(|topic| topic.partitions.first());
        result
            .map(|result| result.error_code)
            .ok_or_else(|| Lost::BadResponse("not one partition".to_owned()))
    }

    /// Errors that clients live with end a connection; others no correct broker gives.
    fn is_coordinator(&self, what: &str, error: ErrorCode) -> bool {
        let passes = [
            ErrorCode::NOT_COORDINATOR,
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ErrorCode::REQUEST_TIMED_OUT,
            ErrorCode::KAFKA_STORAGE_ERROR,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ];
        if !passes.contains(&error) {
            self.model.borrow_mut().refuse(format!("{}: {what}: {error:?}", self.group));
        }
        false
    }

    fn record(&self, event: Event) {
        self.model.borrow_mut().record(event);
    }
}
