//! Tests the loss of a broker while it bootstraps a group.

use std::time::Duration;

use bytes::BufMut as _;
use klamm_env::Env;
use klamm_peer::{Member, PeerAddress, Peers, Secret, UNASSIGNED_ID};

use crate::TestCluster;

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
