//! Tests the bootstrap of a group whose founders fail, or lose their places.

use std::{collections::BTreeSet, time::Duration};

use bytes::BufMut as _;
use klamm_env::Env;
use klamm_model::ShardId;
use klamm_peer::{Member, PeerAddress, Peers, Secret, UNASSIGNED_ID};
use klamm_store::entry::crc32c;

use crate::{TestCluster, retried};

const VOTE: u16 = 17;

pub(crate) async fn disk_of(cluster: &TestCluster, number: usize) -> u64 {
    let identity = Env::os().disk.read(&cluster.folders[number].path().join("identity")).await;
    u64::from_be_bytes(identity.expect("it has one")[1..9].try_into().expect("eight bytes"))
}

#[tokio::test(flavor = "multi_thread")]
async fn group_bootstraps_although_its_first_candidate_is_lost() {
    let mut cluster = TestCluster::new().await;
    for number in 0..3 {
        cluster.backend(number).blobs().get("shard-0000/a").await.expect("it is in the cluster");
    }
    let candidate = disk_of(&cluster, 2).await;
    cluster.stop(2).await;

    // The other brokers get only one message about shard 7: a vote request for term 1, from a log with only the founding entry.
    let member = Member::new(UNASSIGNED_ID, Secret::from_passphrase("a secret"));
    let peers = Peers::new(Env::os(), member);
    for number in 0..2 {
        let mut body = Vec::new();
        body.put_u32(7);
        body.put_u64(disk_of(&cluster, number).await);
        body.put_u64(1);
        body.put_u64(candidate);
        body.put_slice(&[0, 1]);
        body.put_slice(&[0; 17]);
        let address = PeerAddress { id: UNASSIGNED_ID, address: cluster.addresses[number].clone() };
        let response = peers.call(&address, VOTE, body.into(), Duration::from_secs(30)).await;
        assert_eq!(response.expect("it responds").last(), Some(&1), "the vote is granted");
    }

    cluster.backend(0).blobs().put("shard-0007/a", vec!["a".into()]).await.expect("two of three are enough");
    let read = cluster.backend(1).blobs().get("shard-0007/a").await;
    assert_eq!(read.expect("it is read").as_deref(), Some(&b"a"[..]));
}

#[tokio::test(flavor = "multi_thread")]
async fn group_bootstraps_although_it_is_placed_away_from_its_founders() {
    let cluster = TestCluster::new().await;
    let blobs = cluster.backend(0).blobs();
    // Shard 7 gets the founders of a shard whose only replica is on the third broker.
    let single = ShardId::homed(1, 3).next().expect("there is one").0;
    let name = format!("shard-{single}/a");
    retried(|| blobs.put(&name, vec!["a".into()])).await;
    let founders = blobs.get(&format!("founders/{single}")).await.expect("it is read").expect("it exists");
    blobs.put("founders/7", vec![founders]).await.expect("it is written");

    // Version 1 of the placement has no racks and no lost disks, and puts shard 7 on the other two brokers.
    let mut table = Vec::new();
    table.put_u64(1);
    table.put_slice(&[0; 10]);
    [1, 7, 2].into_iter().for_each(|number| table.put_u32(number));
    for disk in BTreeSet::from([disk_of(&cluster, 0).await, disk_of(&cluster, 1).await]) {
        table.put_u64(disk);
    }
    let (name, checksum) = (format!("placement/{:020}", 1), crc32c([&table[..]]).to_be_bytes().to_vec());
    blobs.put(&name, vec![checksum.into(), table.into()]).await.expect("it is written");
    for number in 0..3 {
        cluster.backend(number).blobs().get(&name).await.expect("it is read").expect("it exists");
    }

    retried(|| blobs.put("shard-0007/a", vec!["a".into()])).await;
    assert_eq!(retried(|| blobs.get("shard-0007/a")).await.as_deref(), Some(&b"a"[..]));
}
