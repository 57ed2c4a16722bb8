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
use klamm_protocol::Uuid;

use self::member::Member;
use crate::{
    group_base::{GroupBase, SETTLES_MS},
    guide::Guide,
    model::{Phase, Shared},
};

const GROUP: &str = "consumers";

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
    let base = GroupBase::new(GROUP, model, &mut guide).await;
    let topic_id = guide.topic_id(&base.topic).await;
    let group = Group {
        base,
        topic_id,
        other_parts: RefCell::default(),
        steady: RefCell::default(),
        is_over: Cell::new(false),
    };
    group.base.create(&mut guide).await;
    let count = guide.rng.within(2..7) as usize;
    let members: Vec<Member<'_>> =
        (0..count).map(|number| Member::new(&group, guide.another(format!("consumer{number}")))).collect();
    join!(join_all(members.into_iter().map(Member::run)), group.settle(&mut guide, count));
    group.base.check_final_offsets(&mut guide).await;
}

/// The state that the members share.
struct Group {
    base: GroupBase,
    /// The id of the first topic.
    topic_id: Uuid,
    /// Numbers for the partitions of other topics. The model does not know the id of every topic.
    other_parts: RefCell<BTreeMap<TopicPartition, Part>>,
    /// The topics of each member whose latest heartbeat succeeded after the last restart.
    steady: RefCell<BTreeMap<String, Vec<String>>>,
    is_over: Cell<bool>,
}

impl Group {
    /// Waits for the last restart, and then until all members have their partitions.
    async fn settle(&self, guide: &mut Guide, members: usize) {
        while self.base.phase() != Phase::Reading {
            guide.pause(100).await;
        }
        let begun = guide.log.millis();
        let topics = self.live_topics(guide).await;
        let subscriptions = loop {
            let subscriptions = self.subscriptions(&topics);
            let is_assigned = self.base.model.borrow().checker.is_settled(GROUP, &subscriptions);
            if (is_assigned && subscriptions.len() == members) || guide.log.millis() > begun + SETTLES_MS {
                break subscriptions;
            }
            guide.pause(100).await;
        };
        let (steady, took) = (subscriptions.len(), guide.log.millis() - begun);
        guide.log.note(&guide.name, format_args!("is judged {took} ms after the last restart"));
        if steady < members {
            self.base
                .refuse(format!("{took} ms after the last restart, {steady} of {members} members are in"));
        }
        self.base.record(Event::Consumer(ConsumerEvent::Settled { group: GROUP.to_owned(), subscriptions }));
        self.is_over.set(true);
    }

    /// The partitions of each topic that is there, by its name.
    async fn live_topics(&self, guide: &mut Guide) -> BTreeMap<String, Vec<Part>> {
        let live = self.base.model.borrow().live();
        let mut topics = BTreeMap::new();
        for number in live {
            let name = self.base.model.borrow().topics[number].name.clone();
            let count = self.base.model.borrow().topics[number].parts.len() as i32;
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
        match self.base.parts.get(index as usize) {
            Some(part) if topic_id == self.topic_id => *part,
            _ => {
                let new = || self.base.model.borrow_mut().new_parts(1)[0];
                *self.other_parts.borrow_mut().entry(partition).or_insert_with(new)
            }
        }
    }
}
