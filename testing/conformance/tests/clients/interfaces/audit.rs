//! Administrative changes leave audit lines that say who made them. Those of clusters are in `crates/klamm/tests/stores`.

use klamm_conformance::Raw;
use klamm_protocol::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use klamm_protocol::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use klamm_protocol::update_features::FeatureUpdateKey;
use klamm_protocol::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic};
use klamm_protocol::{
    DeleteRecordsRequest, IncrementalAlterConfigsRequest, UpdateFeaturesRequest, WriteTxnMarkersRequest,
};

use super::Fixture;
use super::wire::{OK, field};

const SAFE_DOWNGRADE: i8 = 2;
const BROKER_LOGGER: i8 = 8;

#[test]
fn changes_are_audited() {
    let broker = Fixture::open(&[]).with_orders();
    broker.admin("POST /api/v1/reload");
    let reset = [field(1, "shipping"), field(2, field(1, "orders"))].concat();
    assert_eq!(broker.grpc().call(&broker.token("bob"), "UpdateOffset", &reset).status(), OK);

    let mut raw = Raw::connect(broker.server.addr());
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 1 }];
    let topics = vec![DeleteRecordsTopic { name: "orders".into(), partitions }];
    raw.ask(2, &DeleteRecordsRequest { topics, ..Default::default() });
    let topics = vec![WritableTxnMarkerTopic { name: "orders".into(), partition_indexes: vec![0] }];
    raw.ask(
        1,
        &WriteTxnMarkersRequest {
            markers: vec![WritableTxnMarker { producer_id: 7, topics, ..Default::default() }],
        },
    );
    let update = FeatureUpdateKey {
        feature: "transaction.version".into(),
        max_version_level: 1,
        upgrade_type: SAFE_DOWNGRADE,
        ..Default::default()
    };
    raw.ask(1, &UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() });
    let configs =
        vec![AlterableConfig { name: "root".into(), value: Some("ERROR".into()), ..Default::default() }];
    let resources =
        vec![AlterConfigsResource { resource_type: BROKER_LOGGER, resource_name: "1".into(), configs }];
    raw.ask(1, &IncrementalAlterConfigsRequest { resources, ..Default::default() });

    let log = broker.server.whole_log();
    let mut missing = vec![
        "reload requested principal=User:admin",
        "committed offsets reset group=billing partitions=1 principal=User:admin",
        "committed offsets reset group=shipping partitions=1 principal=User:bob",
        "records deleted topic=orders partition=0 log_start=1 principal=User:ANONYMOUS",
        "transaction marker written topic=orders partition=0 producer_id=7 commit=false principal=",
        "feature changed feature=transaction.version version=1 principal=",
        "log levels changed levels=\"root=",
    ];
    missing.retain(|line| !log.contains(&format!("klamm_broker::audit: {line}")));
    assert!(missing.is_empty(), "{missing:#?}");
}
