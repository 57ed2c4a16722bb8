//! Tests of membership changes while the metadata group has no working leader.

use std::time::Duration;

use klamm_env::Env;
use klamm_model::ShardId;
use klamm_store_raft::Operator;
use klamm_testing::TempDir;
use tokio::time::{sleep, timeout};

use crate::{DEADLINE, TestCluster, founding::disk_of, retried};

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_retried_while_the_leader_lacks_its_lease() {
    let mut cluster = TestCluster::new().await;
    for number in 0..3 {
        let blobs = cluster.backend(number).blobs();
        retried(|| blobs.get("shard-0000/a")).await;
    }
    let leads = |number: &usize| {
        cluster.backend(*number).replication(ShardId::CLUSTER).is_some_and(|group| group.replicas().is_some())
    };
    let find = async {
        loop {
            match (0..3).find(&leads) {
                Some(leader) => return leader,
                None => sleep(Duration::from_millis(50)).await,
            }
        }
    };
    let leader = timeout(DEADLINE, find).await.expect("there is a leader");
    let (lost, away) = ((leader + 1) % 3, (leader + 2) % 3);
    let disk = disk_of(&cluster, lost).await;
    cluster.stop(lost).await;
    cluster.stop(away).await;
    sleep(Duration::from_secs(2)).await;

    let operator = Operator::new(Env::os(), vec![cluster.addresses[leader].clone()], "a secret");
    let error = operator.retire(disk, true).await.expect_err("one of three is no quorum").to_string();
    assert!(error.starts_with("the replicas of shard 0 do not answer"), "{error}");
    cluster.restart(away).await;
    retried(|| operator.retire(disk, true)).await;
}

/// `klamm cluster replace-disk` waits until the new disk is listed, and then relies on `is_settled` to report that another disk may be
/// removed.
#[tokio::test(flavor = "multi_thread")]
async fn settlement_ignores_results_from_before_a_change() {
    let mut cluster = TestCluster::new().await;
    // A group is bootstrapped by its first write.
    let blobs = cluster.backend(0).blobs();
    retried(|| blobs.put("shard-0000/a", vec!["a".into()])).await;
    let operator = &Operator::new(Env::os(), cluster.addresses.clone(), "a secret");
    let settled_with = |count: usize| async move {
        let is_listed = || async move {
            let disks = operator.disks().await.map_err(|error| error.to_string())?;
            (disks.len() == count).then_some(()).ok_or("other disks".to_owned())
        };
        retried(is_listed).await;
        let is_settled = || async move {
            let is_settled = operator.is_settled().await.map_err(|error| error.to_string())?;
            is_settled.then_some(()).ok_or("not settled".to_owned())
        };
        retried(is_settled).await;
    };
    settled_with(3).await;
    let disk = disk_of(&cluster, 2).await;
    cluster.stop(2).await;
    retried(|| operator.retire(disk, true)).await;
    settled_with(2).await;
    cluster.folders[2] = TempDir::fast();
    cluster.restart(2).await;
    settled_with(3).await;
    let listed = |number| cluster.backend(number).replication(ShardId::CLUSTER)?.replicas();
    let replicas = retried(|| async { (0..3).find_map(listed).ok_or("no leader") }).await;
    assert_eq!(replicas.len(), 3, "{replicas:?}");
}
