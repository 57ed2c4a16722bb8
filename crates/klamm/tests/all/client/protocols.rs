//! The group consumer in the consumer protocol, static members in both protocols, and the administration of their groups.

use std::collections::BTreeSet;

use klamm::client::{
    Client, Compression, ConfigChange, ErrorCode, GroupConsumer, GroupEvent, GroupProtocol, GroupType,
    Record, TopicPartition,
};
use tokio::time::timeout;

use super::{LIMIT, TOPIC, member, start, wait_for_assignment};

const GROUP: &str = "billing";

fn consumer(client: &Client) -> GroupConsumer {
    member(client).with_protocol(GroupProtocol::Consumer)
}

/// Writes one record to each of the two partitions.
async fn produce(client: &Client) {
    for partition in 0..2 {
        let of = TopicPartition::new(TOPIC, partition);
        client.append(&of, &[Record::new("a")], Compression::default()).await.unwrap();
    }
}

/// Reads at least `count` records, and returns their partitions and offsets.
async fn read(member: &mut GroupConsumer, count: usize) -> BTreeSet<(i32, i64)> {
    let mut seen = BTreeSet::new();
    while seen.len() < count {
        let GroupEvent::Fetched(all) = member.poll().await.unwrap() else { continue };
        for fetched in all {
            seen.extend(fetched.records.iter().map(|record| (fetched.of.partition, record.offset)));
            member.read_up_to(&fetched.of, fetched.next);
        }
    }
    seen
}

#[tokio::test]
async fn a_partition_is_committed_before_it_moves() {
    let (_broker, client) = start().await;
    let (mut one, mut other) = (consumer(&client), consumer(&client));
    let steps = Box::pin(async {
        produce(&client).await;
        assert_eq!(read(&mut one, 2).await, [(0, 0), (1, 0)].into());
        tokio::join!(wait_for_assignment(&mut one, 1), wait_for_assignment(&mut other, 1));
        produce(&client).await;
        let mut seen = read(&mut one, 1).await;
        seen.extend(read(&mut other, 1).await);
        assert_eq!(seen, [(0, 1), (1, 1)].into());

        let details = client.describe_group(GROUP).await.unwrap().unwrap();
        assert_eq!((details.group_type, details.members.len()), (GroupType::Consumer, 2));
        other.leave().await.unwrap();
        wait_for_assignment(&mut one, 2).await;
        one.leave().await.unwrap();
    });
    timeout(LIMIT, steps).await.expect("the partitions move");
    let offsets = client.group_offsets(GROUP, false).await.unwrap();
    assert_eq!(offsets.iter().map(|one| (one.offset, one.lag)).collect::<Vec<_>>(), [(2, Some(0)); 2]);
}

#[tokio::test]
async fn a_static_member_stays_in_the_group_after_leaving() {
    for protocol in [GroupProtocol::Classic, GroupProtocol::Consumer] {
        let (_broker, client) = start().await;
        let mut ids = BTreeSet::new();
        for _ in 0..2 {
            let mut incarnation = member(&client).with_protocol(protocol).with_instance_id("host-1");
            timeout(LIMIT, Box::pin(wait_for_assignment(&mut incarnation, 2)))
                .await
                .expect("it gets its partitions");
            ids.insert(incarnation.metadata().member);
            incarnation.leave().await.unwrap();
            let members = client.describe_group(GROUP).await.unwrap().unwrap().members;
            let instances: Vec<_> = members.iter().map(|one| one.instance.as_deref()).collect();
            assert_eq!(instances, [Some("host-1")], "{protocol:?}");
        }
        assert_eq!(ids.len(), 2);
    }
}

#[tokio::test]
async fn refused_joins_have_the_brokers_code() {
    let (_broker, client) = start().await;
    let mut first = consumer(&client).with_instance_id("host-1");
    first.poll().await.unwrap();
    let error = consumer(&client).with_instance_id("host-1").poll().await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::UNRELEASED_INSTANCE_ID));
    let error = member(&client).with_remote_assignor("lottery").poll().await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::UNSUPPORTED_ASSIGNOR));
}

#[tokio::test]
async fn lists_and_configures_groups_and_deletes_offsets() {
    let (_broker, client) = start().await;
    let [first, second] = [0, 1].map(|partition| TopicPartition::new(TOPIC, partition));
    client.set_offsets(GROUP, &[(first.clone(), 0), (second.clone(), 0)].into()).await.unwrap();
    assert_eq!(client.groups_of_type(GroupType::Classic).await.unwrap().len(), 1);
    assert!(client.groups_of_type(GroupType::Consumer).await.unwrap().is_empty());
    client.delete_offsets(GROUP, &[first]).await.unwrap();
    assert_eq!(client.committed(GROUP, None).await.unwrap(), [(second, 0)].into());
    assert!(client.group_offsets("nobody", false).await.unwrap().is_empty());

    let key = "consumer.session.timeout.ms";
    let change = ConfigChange::Set(key.to_owned(), "50000".to_owned());
    client.alter_group_configs(GROUP, &[change]).await.unwrap();
    let configs = client.group_configs(GROUP).await.unwrap();
    let own: Vec<_> =
        configs.iter().filter(|one| one.own).map(|one| (&*one.name, one.value.as_deref())).collect();
    assert_eq!(own, [(key, Some("50000"))]);
}
