//! The simulated controller of `klamm-bench controller`, with a small cluster.

use std::{collections::BTreeSet, sync::Arc};

use klamm_bench::{
    controller::{self, METADATA_VERSION, Size},
    node, request,
};
use klamm_model::{BrokerId, StorageClass};
use klamm_protocol::{
    ApiKey, Decode as _, Decoder, MetadataRequest, MetadataResponse, decode_response_header,
};

#[tokio::test]
async fn partitions_stay_led_and_metadata_stays_small() {
    for (replicated, class) in [(false, StorageClass::Object), (true, StorageClass::Replicated)] {
        let size = Size { brokers: 12, shards_per_broker: 2, topics: 48, partitions: 5, replicated };
        let controller = Box::pin(controller::run(size, |_| {})).await;
        let cluster = controller.published();
        let counts: Vec<u32> =
            cluster.unhomed_shards(class).map(|id| cluster.shard(id).unwrap().partitions).collect();
        assert_eq!(counts, [10; 24]);

        let asked = MetadataRequest { topics: None, ..Default::default() };
        let mut session = node::observer(Arc::new(cluster.clone())).session();
        let frame = node::call(&mut session, request::body(request::frame(METADATA_VERSION, 1, &asked)))
            .await
            .concat();
        let mut decoder = Decoder::trusting(&frame[4..]);
        decode_response_header(&mut decoder, ApiKey::Metadata, METADATA_VERSION).unwrap();
        let response = MetadataResponse::decode_all(decoder, METADATA_VERSION).unwrap();
        let stored: Vec<_> = response.topics.iter().filter(|topic| !topic.is_internal).collect();
        assert_eq!((response.brokers.len(), stored.len()), (12, 48));
        let mut leaders = BTreeSet::<BrokerId>::new();
        for partition in stored.iter().flat_map(|topic| &topic.partitions) {
            assert_eq!(partition.replica_nodes.len(), 3);
            assert_eq!(partition.replica_nodes[0], partition.leader_id);
            leaders.insert(partition.leader_id);
        }
        assert!(!leaders.contains(&13), "it was fenced");
        assert_eq!(
            leaders.contains(&14),
            !replicated,
            "a new broker leads at once, unless it lacks replicas"
        );
    }
}
