//! Tests of the group coordinator's task.

use std::{sync::Arc, time::Duration};

use klamm_cluster::Registration;
use klamm_env::Env;
use klamm_group::{Command, Committer, GroupConfig, NewOffset, Request};
use klamm_model::{Epoch, ShardId, TopicId, TopicName};
use klamm_peer::{Member, Peers, Secret};
use klamm_protocol::{ErrorCode, ListGroupsRequest};
use klamm_shard::{Ack, Image, Shard, ShardConfig};

use super::{Stores, outbox::GatedJournal};
use crate::{
    GroupShard, LocalShards, NoAclAuthorizer, PeerClient, groups::coordinators::submit_group_command,
};

/// When a coordinator restarts in the same epoch, the previous coordinator's commands may still be in flight.
#[tokio::test(start_paused = true)]
async fn restarted_coordinator_sees_in_flight_commits() {
    let (mut stores, id) = (Stores::default(), ShardId(1));
    let gate = GatedJournal::of(&mut stores, id);
    let (image, view) = Image::new();
    let config = ShardConfig {
        shard: id,
        broker: 1,
        file_bytes: 64 << 20,
        epoch_above: Epoch(0),
        only_at: None,
        exits_when_replaced: false,
        recent_writes: klamm_shard::RecentWrites::default(),
        permit: klamm_shard::TakeoverPermit::default(),
        evidence: Default::default(),
        sweep_grace: Default::default(),
    };
    let shard = Shard::start(Env::os(), stores.of(id), config, view);
    shard.ready().await.unwrap();

    let unsynced = gate.permits.acquire().await.unwrap();
    let offset = NewOffset {
        topic: TopicName::parse("t").unwrap(),
        topic_id: TopicId::ZERO,
        partition: 0,
        offset: 5,
        leader_epoch: -1,
        metadata: "".into(),
    };
    let request = Request::Commit {
        group: "g".into(),
        committer: Committer::Simple,
        retention_ms: None,
        transaction: None,
        offsets: vec![offset],
    };
    let earlier = shard.clone();
    let commit =
        tokio::spawn(async move { submit_group_command(&earlier, Command { epoch: None, request }).await });
    tokio::time::sleep(Duration::from_millis(1)).await;
    let groups =
        GroupShard::start(Env::os(), shard, image, GroupConfig::default(), &LocalShards::new(Image::new().0));
    tokio::time::sleep(Duration::from_millis(1)).await;
    drop(unsynced);
    commit.await.unwrap().unwrap();
    assert!(groups.describe(vec!["g".to_owned()]).await.unwrap()[0].is_some());
}

#[tokio::test(start_paused = true)]
async fn a_listing_waits_for_a_shard_without_an_owner_and_then_fails() {
    let parts = Stores::default().start().await;
    parts.set_peers(PeerClient::new(Arc::new(Peers::new(Env::os(), Member::new(1, Secret::new([7; 32]))))));
    let broker = super::broker(parts.clone(), Arc::new(NoAclAuthorizer)).await;
    let list =
        async || super::send_request(&broker, 4, &ListGroupsRequest::default()).await.unwrap().error_code;
    assert_eq!(list().await, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);

    let (cluster, shard) = (parts.cluster().unwrap(), parts.image.load().group_shards().next().unwrap());
    let take_over = async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        let (host, peer, version, rack, listeners) = Default::default();
        let own =
            Registration { id: 1, incarnation: [1; 16], host, port: 9092, peer, rack, version, listeners };
        cluster.submit_one(klamm_cluster::Command::Register(own)).await.unwrap();
        let serving = klamm_cluster::Command::Serving { shard, owner: 1, epoch: Epoch(1), handovers: 1 };
        cluster
            .submit(vec![klamm_cluster::Command::Assign(vec![(shard, 1)]), serving], Ack::Durable)
            .await
            .unwrap();
    };
    assert_eq!(tokio::join!(list(), take_over).0, ErrorCode::NONE);
}
