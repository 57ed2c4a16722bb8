//! The part that consumer groups and streams groups have in common: offset commits, and reports to the checker.

use klamm_checker::{Event, Part};
use klamm_protocol::{
    ErrorCode, OffsetCommitRequest,
    offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
};

use crate::{
    client::{Client, Lost, passes},
    guide::Guide,
    model::{Phase, Shared},
};

/// A group must settle within this time after the last restart.
pub(crate) const SETTLES_MS: u64 = 50_000;

/// A group that commits offsets of the run's first topic, which is never deleted and never grows.
pub(crate) struct GroupBase {
    name: &'static str,
    pub(crate) model: Shared,
    /// The first topic and its partitions.
    pub(crate) topic: String,
    pub(crate) parts: Vec<Part>,
}

impl GroupBase {
    /// Waits until the first topic exists.
    pub(crate) async fn new(name: &'static str, model: Shared, guide: &mut Guide) -> Self {
        while model.borrow().live().first() != Some(&0) {
            guide.pause(50).await;
        }
        let (topic, parts) = {
            let topic = &model.borrow().topics[0];
            (topic.name.clone(), topic.parts.clone())
        };
        Self { name, model, topic, parts }
    }

    /// Commits an offset from outside. A group with an offset is not deleted when it is empty, so its epoch never starts anew.
    pub(crate) async fn create(&self, guide: &mut Guide) {
        loop {
            let mut client = guide.coordinator(self.name).await;
            match self.commit(&mut client, "", None, -1, 0).await {
                Ok(ErrorCode::NONE) => return,
                Ok(error) => self.expect_retriable("the first commit", error),
                Err(lost) => self.lost(&lost),
            }
            guide.pause(100).await;
        }
    }

    /// Commits an offset that no other commit has, for a partition of the first topic.
    pub(crate) async fn commit(
        &self,
        client: &mut Client,
        member: &str,
        instance: Option<&str>,
        epoch: i32,
        index: i32,
    ) -> Result<ErrorCode, Lost> {
        let commit = self.model.borrow_mut().next_commit();
        let partition = OffsetCommitRequestPartition {
            partition_index: index,
            committed_offset: commit as i64,
            ..Default::default()
        };
        let topic = OffsetCommitRequestTopic {
            name: self.topic.clone().into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: self.name.into(),
            generation_id_or_member_epoch: epoch,
            member_id: member.into(),
            group_instance_id: instance.map(Into::into),
            topics: vec![topic],
            ..Default::default()
        };
        // Without a generation: members of different epochs commit side by side.
        let (group, part, offset) = (self.name.to_owned(), self.parts[index as usize], Some(commit as i64));
        self.record(Event::CommitInvoke { commit, group, generation: None, part, offset });
        let result = send_commit(client, &request).await;
        self.record(match result {
            Ok(ErrorCode::NONE) => Event::CommitOk { commit },
            Ok(ErrorCode::STALE_MEMBER_EPOCH | ErrorCode::UNKNOWN_MEMBER_ID) => Event::CommitFail { commit },
            _ => Event::CommitInfo { commit },
        });
        result
    }

    /// Reads the committed offsets. Returns whether the broker is the coordinator.
    pub(crate) async fn fetch_offsets(&self, client: &mut Client) -> Result<bool, Lost> {
        let indexes: Vec<i32> = (0..self.parts.len() as i32).collect();
        let begun = self.model.borrow().checker.events();
        match client.committed(self.name, &self.topic, &indexes).await? {
            Ok(offsets) => {
                for (part, offset) in self.parts.iter().zip(offsets) {
                    self.record(Event::Committed { group: self.name.to_owned(), part: *part, begun, offset });
                }
                Ok(true)
            }
            Err(error) => {
                self.expect_retriable("fetching offsets", error);
                Ok(false)
            }
        }
    }

    /// Reads the committed offsets for the checker, and retries until that succeeds.
    pub(crate) async fn check_final_offsets(&self, guide: &mut Guide) {
        loop {
            let mut client = guide.coordinator(self.name).await;
            match self.fetch_offsets(&mut client).await {
                Ok(true) => return,
                Ok(false) => {}
                Err(lost) => self.lost(&lost),
            }
            guide.pause(100).await;
        }
    }

    /// Fails the run unless a correct broker may give this error while it starts, or is not the coordinator.
    pub(crate) fn expect_retriable(&self, what: &str, error: ErrorCode) {
        let retriable = [
            ErrorCode::NOT_COORDINATOR,
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ];
        if !passes(error) && !retriable.contains(&error) {
            self.refuse(format!("{what}: {error:?}"));
        }
    }

    pub(crate) fn phase(&self) -> Phase {
        self.model.borrow().phase
    }

    pub(crate) fn record(&self, event: Event) {
        self.model.borrow_mut().record(event);
    }

    pub(crate) fn refuse(&self, what: String) {
        self.model.borrow_mut().refuse(format!("{}: {what}", self.name));
    }

    pub(crate) fn lost(&self, lost: &Lost) {
        self.model.borrow_mut().lost(self.name, lost);
    }
}

async fn send_commit(client: &mut Client, request: &OffsetCommitRequest<'_>) -> Result<ErrorCode, Lost> {
    let reply = client.call(9, request).await?;
    let response = reply.decode::<OffsetCommitRequest<'_>>()?;
    let partition = response.topics.first().and_then(|topic| topic.partitions.first());
    partition.map(|one| one.error_code).ok_or_else(|| Lost::BadResponse("not one partition".to_owned()))
}
