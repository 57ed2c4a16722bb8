//! Keeps the leadership of groups on the brokers that serve (`docs/adr/0085`).
//!
//! Where serving voters are a majority, they treat the other voters as leaders that have crashed: they refuse their entries and their
//! requests for votes. Those voters still vote and acknowledge. To Raft, this is only a loss of messages, so its safety is not affected.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use klamm_model::BrokerId;
use openraft::async_runtime::WatchReceiver as _;

use crate::{Replicas, failover::TURN_MIN, group::Group, node::Node, placement::NodeInfo};

/// If the serving voters elect no leader in this time, any voter may lead. One of them may be blank, or lack committed entries.
const BAR_TIMEOUT: Duration = Duration::from_secs(5);

impl Replicas {
    /// Names the brokers that should lead the groups. Until the first call, any broker may.
    pub fn set_serving_brokers(&self, brokers: BTreeSet<BrokerId>) {
        if std::mem::replace(&mut *self.node.serving_brokers.lock(), brokers.clone()) != brokers {
            self.node.running_groups().iter().for_each(|group| self.node.update_bar(group));
        }
    }
}

impl Node {
    /// Decides which voters may not lead a group, and replaces its leader if that is one of them.
    pub(crate) fn update_bar(&self, group: &Arc<Group>) {
        let (disks, now) = (self.voters_to_bar(group), self.env.clock.monotonic());
        let leader = group.raft.metrics().borrow_watched().current_leader;
        let is_led = leader.is_some_and(|leader| !disks.contains(&leader)) && group.is_in_contact();
        let mut bar = group.bar.lock();
        let newly_barred =
            leader.filter(|disk| *disk != self.disk && disks.contains(disk) && !bar.disks.contains(disk));
        if is_led || disks != bar.disks {
            bar.renewed_at = now;
        }
        (bar.disks, bar.is_lifted) = (disks, now > bar.renewed_at + BAR_TIMEOUT);
        if let Some(leader) = newly_barred {
            group.spawn_replacement_of(leader, 2 * TURN_MIN);
        }
    }

    fn voters_to_bar(&self, group: &Group) -> BTreeSet<u64> {
        let members = Arc::clone(&group.raft.metrics().borrow_watched().membership_config);
        let (members, cluster, serving) =
            (members.membership(), self.known_cluster(), self.serving_brokers.lock());
        let info = |disk: &u64| cluster.as_ref()?.nodes.get(disk);
        let is_serving = |disk: &u64| info(disk).is_some_and(|info| serving.contains(&info.broker));
        // A disk that leaves is lost if its broker has another one. It is that one which serves.
        let is_replaced = |own: &NodeInfo| {
            let all = cluster.iter().flat_map(|cluster| cluster.nodes.values());
            own.is_leaving && all.filter(|other| other.broker == own.broker).count() > 1
        };
        let is_reliable = |disk: &&u64| is_serving(disk) && info(disk).is_some_and(|info| !is_replaced(info));
        let mut configs = members.get_joint_config().iter();
        let is_majority = configs.all(|voters| 2 * voters.iter().filter(is_reliable).count() > voters.len());
        members.voter_ids().filter(|disk| is_majority && !is_serving(disk)).collect()
    }
}
