//! A consumer group of KIP-848. Its members come, go and change their subscriptions while there are faults. After the last
//! restart they stay, and the group must settle: each partition of a subscribed topic has one owner.
//!
//! Members read no records. They commit offsets of the run's first topic, which is never deleted.

mod member;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use futures_util::{future::join_all, join};
use klamm_checker::{ConsumerEvent, Event, Part, Subscriptions};
use klamm_node::Config;
use klamm_protocol::{
    ErrorCode, OffsetCommitRequest, Uuid,
    offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
};

use self::member::Member;
use crate::{
    client::{Client, Lost, passes},
    guide::Guide,
    model::{Phase, Shared},
};

const GROUP: &str = "consumers";
/// From the last restart until the group has settled.
const SETTLES_MS: u64 = 50_000;

/// A topic's id and a partition's index.
type TopicPartition = (Uuid, i32);

/// Shortens sessions, so that silent members are removed within a run.
pub(crate) fn configure(config: &mut Config) {
    config.group_consumer_min_session_timeout_ms = 1000;
    config.group_consumer_session_timeout_ms = 1500;
    config.group_consumer_max_session_timeout_ms = 2000;
    config.group_consumer_min_heartbeat_interval_ms = 50;
    config.group_consumer_heartbeat_interval_ms = 150;
    config.group_consumer_max_heartbeat_interval_ms = 500;
}

/// Runs the group until it has settled after the last restart, or its time is up.
pub(crate) async fn run(mut guide: Guide, model: Shared) {
    while model.borrow().live().first() != Some(&0) {
        guide.pause(50).await;
    }
    let (topic, parts) = {
        let topic = &model.borrow().topics[0];
        (topic.name.clone(), topic.parts.clone())
    };
    let topic_id = guide.topic_id(&topic).await;
    let group = Group {
        model,
        topic,
        topic_id,
        parts,
        other_parts: RefCell::default(),
        steady: RefCell::default(),
        is_over: Cell::new(false),
    };
    group.create(&mut guide).await;
    let count = guide.dice.within(2..7) as usize;
    let members: Vec<Member<'_>> =
        (0..count).map(|number| Member::new(&group, guide.another(format!("consumer{number}")))).collect();
    join!(join_all(members.into_iter().map(Member::run)), group.settle(&mut guide, count));
    loop {
        let mut client = guide.coordinator(GROUP).await;
        match group.fetch_offsets(&mut client).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(lost) => group.lost(&lost),
        }
        guide.pause(100).await;
    }
}

/// The state that the members share.
struct Group {
    model: Shared,
    /// The first topic, its id and its partitions.
    topic: String,
    topic_id: Uuid,
    parts: Vec<Part>,
    /// Numbers for the partitions of other topics. The model does not know the id of every topic.
    other_parts: RefCell<BTreeMap<TopicPartition, Part>>,
    /// The topics of each member whose latest heartbeat succeeded after the last restart.
    steady: RefCell<BTreeMap<String, Vec<String>>>,
    is_over: Cell<bool>,
}

impl Group {
    /// Commits an offset from outside. A group with an offset is not deleted when it is empty, so its epoch never starts anew.
    async fn create(&self, guide: &mut Guide) {
        loop {
            let mut client = guide.coordinator(GROUP).await;
            match self.commit(&mut client, "", None, -1, 0).await {
                Ok(ErrorCode::NONE) => return,
                Ok(error) => self.expect_retriable("the first commit", error),
                Err(lost) => self.lost(&lost),
            }
            guide.pause(100).await;
        }
    }

    /// Waits for the last restart, and then until all members have their partitions.
    async fn settle(&self, guide: &mut Guide, members: usize) {
        while self.phase() != Phase::Reading {
            guide.pause(100).await;
        }
        let begun = guide.log.millis();
        let topics = self.live_topics(guide).await;
        let subscriptions = loop {
            let subscriptions = self.subscriptions(&topics);
            let is_assigned = self.model.borrow().checker.is_settled(GROUP, &subscriptions);
            if (is_assigned && subscriptions.len() == members) || guide.log.millis() > begun + SETTLES_MS {
                break subscriptions;
            }
            guide.pause(100).await;
        };
        let (steady, took) = (subscriptions.len(), guide.log.millis() - begun);
        guide.log.note(&guide.name, format_args!("is judged {took} ms after the last restart"));
        if steady < members {
            self.refuse(format!("{took} ms after the last restart, {steady} of {members} members are in"));
        }
        self.tell(Event::Consumer(ConsumerEvent::Settled { group: GROUP.to_owned(), subscriptions }));
        self.is_over.set(true);
    }

    /// The partitions of each topic that is there, by its name.
    async fn live_topics(&self, guide: &mut Guide) -> BTreeMap<String, Vec<Part>> {
        let live = self.model.borrow().live();
        let mut topics = BTreeMap::new();
        for number in live {
            let name = self.model.borrow().topics[number].name.clone();
            let count = self.model.borrow().topics[number].parts.len() as i32;
            let id = guide.topic_id(&name).await;
            topics.insert(name, (0..count).map(|index| self.part((id, index))).collect());
        }
        topics
    }

    fn subscriptions(&self, topics: &BTreeMap<String, Vec<Part>>) -> Subscriptions {
        let parts = |names: &[String]| -> Vec<Part> {
            names.iter().filter_map(|name| topics.get(name)).flatten().copied().collect()
        };
        self.steady.borrow().iter().map(|(id, names)| (id.clone(), parts(names))).collect()
    }

    /// The checker's number of a partition.
    fn part(&self, partition: TopicPartition) -> Part {
        let (topic_id, index) = partition;
        match self.parts.get(index as usize) {
            Some(part) if topic_id == self.topic_id => *part,
            _ => {
                let new = || self.model.borrow_mut().new_parts(1)[0];
                *self.other_parts.borrow_mut().entry(partition).or_insert_with(new)
            }
        }
    }

    /// Commits an offset that no other commit has, for a partition of the first topic.
    async fn commit(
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
            group_id: GROUP.into(),
            generation_id_or_member_epoch: epoch,
            member_id: member.into(),
            group_instance_id: instance.map(Into::into),
            topics: vec![topic],
            ..Default::default()
        };
        // Without a generation: members of different epochs commit side by side.
        let (group, part, offset) =
            (GROUP.to_owned(), self.part((self.topic_id, index)), Some(commit as i64));
        self.tell(Event::CommitInvoke { commit, group, generation: None, part, offset });
        let result = ask_commit(client, &request).await;
        self.tell(match result {
            Ok(ErrorCode::NONE) => Event::CommitOk { commit },
            Ok(ErrorCode::STALE_MEMBER_EPOCH | ErrorCode::UNKNOWN_MEMBER_ID) => Event::CommitFail { commit },
            _ => Event::CommitInfo { commit },
        });
        result
    }

    /// Reads the committed offsets. Whether the broker is the coordinator.
    async fn fetch_offsets(&self, client: &mut Client) -> Result<bool, Lost> {
        let indexes: Vec<i32> = (0..self.parts.len() as i32).collect();
        let begun = self.model.borrow().checker.events();
        match client.committed(GROUP, &self.topic, &indexes).await? {
            Ok(offsets) => {
                for (part, offset) in self.parts.iter().zip(offsets) {
                    self.tell(Event::Committed { group: GROUP.to_owned(), part: *part, begun, offset });
                }
                Ok(true)
            }
            Err(error) => {
                self.expect_retriable("fetching offsets", error);
                Ok(false)
            }
        }
    }

    /// Fails the run unless a correct broker may give this error while it starts, or is not the coordinator.
    fn expect_retriable(&self, what: &str, error: ErrorCode) {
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

    fn phase(&self) -> Phase {
        self.model.borrow().phase
    }

    fn tell(&self, event: Event) {
        self.model.borrow_mut().tell(event);
    }

    fn refuse(&self, what: String) {
        self.model.borrow_mut().refuse(format!("{GROUP}: {what}"));
    }

    fn lost(&self, lost: &Lost) {
        self.model.borrow_mut().lost(GROUP, lost);
    }
}

async fn ask_commit(client: &mut Client, request: &OffsetCommitRequest<'_>) -> Result<ErrorCode, Lost> {
    let answer = client.ask(9, request).await?;
    let response = answer.decode::<OffsetCommitRequest<'_>>()?;
    let partition = response.topics.first().and_then(|topic| topic.partitions.first());
    partition.map(|one| one.error_code).ok_or_else(|| Lost::Answer("not one partition".to_owned()))
}
