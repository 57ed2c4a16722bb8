//! `/metrics` has series for classic, consumer, share and streams groups.

use klamm_testing::TempDir;

use crate::{
    common::stores::start_over,
    members::{Worker, join_consumer_group},
    streams_member::StreamsMember,
};

const SERIES: &str = r#"kafka_consumergroup_members{consumergroup="billing"} 1
kafka_consumergroup_members{consumergroup="counts"} 1
kafka_consumergroup_lag{consumergroup="counts",topic="clicks",partition="0"} 3
klamm_group_state{group="counts",type="streams",state="Stable"} 1
klamm_group_state{group="billing",type="consumer",state="Stable"} 1
klamm_group_state{group="reports",type="classic",state="Empty"} 1
klamm_group_state{group="workers",type="share",state="Stable"} 1
klamm_share_group_members{group="workers"} 1
klamm_share_group_start_offset{group="workers",topic="jobs",partition="0"} 3
klamm_share_group_done_records{group="workers",topic="jobs",partition="0"} 2
klamm_share_group_acquired_records{group="workers",topic="jobs",partition="0"} 5
klamm_share_group_lag{group="workers",topic="jobs",partition="0"} 9
klamm_share_delivered_records_total{delivery="first"} 10
klamm_share_delivered_records_total{delivery="repeated"} 0
klamm_share_acknowledged_records_total{type="accept"} 5
klamm_share_acknowledged_records_total{type="reject"} 0"#;

#[test]
fn groups_of_all_types_have_series() {
    let folder = TempDir::new();
    let store = format!("file:{}", folder.file("data").display());
    let broker = start_over(&[store.clone(), store.clone(), store]).unwrap();
    let _worker = Worker::half_done(&broker);
    broker.run(
        "seq 4 | klamm produce jobs -q && klamm group reset reports --topic jobs --to earliest --execute",
    );
    join_consumer_group(&broker, "billing", "jobs");
    StreamsMember::running(&broker);

    let text = broker.run("curl -s --noproxy '*' $HTTP/metrics");
    for series in SERIES.lines() {
        assert!(text.lines().any(|line| line == series), "no {series} in\n{text}");
    }
    // Share groups must not use the `consumergroup` label, or kafka_exporter's dashboards would show them as consumer groups.
    assert!(!text.contains(r#"consumergroup="workers""#), "{text}");
}
