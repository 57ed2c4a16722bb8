//! Responses of a broker about groups and brokers that are not its own. `./test cluster` compares them with Apache Kafka's.

use klamm_conformance::Raw;
use klamm_protocol::offset_fetch::OffsetFetchRequestTopic;
use klamm_protocol::{ErrorCode, ListConfigResourcesRequest, OffsetFetchRequest};
use klamm_testing::eventually;

use crate::assignments::on_disks;

const BROKER: i8 = 4;

#[test]
fn each_broker_redirects_old_offset_fetches_and_lists_all_brokers() {
    let brokers = on_disks(3);
    let mut connections: Vec<_> = brokers.iter().map(|broker| Raw::connect(broker.addr())).collect();
    let topics = vec![OffsetFetchRequestTopic { name: "probe-1".into(), partition_indexes: vec![0] }];
    let request =
        OffsetFetchRequest { group_id: "readers".into(), topics: Some(topics), ..Default::default() };
    eventually(|| {
        let codes: Vec<_> = connections
            .iter_mut()
            .map(|raw| raw.call(1, &request).topics[0].partitions[0].error_code)
            .collect();
        let redirects = codes.iter().filter(|code| **code == ErrorCode::NOT_COORDINATOR).count();
        if redirects == 2 { Ok(()) } else { Err(format!("{codes:?}")) }
    });

    let listed = connections[0].call(1, &ListConfigResourcesRequest { resource_types: vec![BROKER] });
    let names: Vec<_> = listed.config_resources.iter().map(|resource| &*resource.resource_name).collect();
    assert_eq!(names, ["1", "2", "3"]);
}
