//! A streams group of KIP-1071. Its members run in several processes, and come and go while there are faults. After the last
//! restart they stay, and the group must settle. Members read no records.
//!
//! The checker judges tasks as the partitions of consumer groups. Its group `streams` has all members with their active tasks.
//! A group such as `process0` has the members of one process with their active and standby tasks. No task may have two owners
//! in any of these groups. `Part(102)` in a report is task 2 of subtopology 1.

mod member;
mod settling;
mod topology;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use futures_util::{future::join_all, join};
use klamm_node::Config;

use self::{
    member::Member,
    topology::{Application, Task, Tasks},
};
use crate::{group_base::GroupBase, guide::Guide, model::Shared};

const GROUP: &str = "streams";

/// Requests one standby replica, and shortens all delays so that a run has many rebalances.
pub(crate) fn configure(config: &mut Config) {
    config.group_streams_num_standby_replicas = 1;
    config.group_streams_min_session_timeout_ms = 1000;
    config.group_streams_session_timeout_ms = 1500;
    config.group_streams_max_session_timeout_ms = 2000;
    config.group_streams_min_heartbeat_interval_ms = 50;
    config.group_streams_heartbeat_interval_ms = 150;
    config.group_streams_max_heartbeat_interval_ms = 500;
    config.group_streams_initial_rebalance_delay_ms = 100;
    config.group_streams_assignment_interval_ms = 200;
}

/// The state that the members share.
struct Group {
    base: GroupBase,
    application: Application,
    /// The number of members in each process. There are at least two processes.
    process_sizes: Vec<usize>,
    /// The highest epoch in which a member was assigned each active task.
    active_epochs: RefCell<BTreeMap<Task, i32>>,
    /// The members whose latest heartbeat succeeded after the last restart, by their ids.
    steady: RefCell<BTreeMap<String, SteadyMember>>,
    is_over: Cell<bool>,
}

struct SteadyMember {
    process: String,
    owned: Tasks,
    /// The tasks of subtopology 0 on each host, according to the endpoints in the member's latest response.
    endpoints: BTreeMap<String, Tasks>,
}

/// Runs the group until it has settled after the last restart, or its time is up.
pub(crate) async fn run(mut guide: Guide, model: Shared) {
    // The last read of a run with one broker waits until the model knows all topics.
    model.borrow_mut().others.insert(topology::REPARTITION_TOPIC.to_owned(), None);
    let base = GroupBase::new(GROUP, model, &mut guide).await;
    base.create(&mut guide).await;
    let group = Group {
        application: Application::choose(&mut guide.rng, base.topic.clone(), base.parts.len() as i32),
        base,
        process_sizes: guide.rng.pick(&[vec![2, 2], vec![1, 3], vec![2, 2, 2], vec![1, 2, 3]]).clone(),
        active_epochs: RefCell::default(),
        steady: RefCell::default(),
        is_over: Cell::new(false),
    };
    let mut members = Vec::new();
    for (number, size) in group.process_sizes.iter().enumerate() {
        for thread in 0..*size {
            let process = format!("process{number}");
            members.push(Member::new(&group, guide.another(format!("{process}-thread{thread}")), process));
        }
    }
    join!(join_all(members.into_iter().map(Member::run)), settling::settle(&group, &mut guide));
    group.base.check_final_offsets(&mut guide).await;
}
