//! Administrative changes leave audit lines that say who made them. Those of clusters are in `crates/klamm/tests/all/stores`.

use klamm_conformance::{Raw, TempDir, run_klamm};
use klamm_protocol::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use klamm_protocol::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use klamm_protocol::update_features::FeatureUpdateKey;
use klamm_protocol::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic};
use klamm_protocol::{
    DeleteRecordsRequest, IncrementalAlterConfigsRequest, UpdateFeaturesRequest, WriteTxnMarkersRequest,
};

use super::secured::{connect, to_commit};
use super::wire::{OK, field};
use super::{Fixture, basic};

const SAFE_DOWNGRADE: i8 = 2;
const BROKER_LOGGER: i8 = 8;

#[test]
#[ignore = "needs clients: ./test main"]
fn changes_are_audited() {
    let broker = Fixture::open(&[]).with_orders();
    broker.admin("POST /api/v1/reload");
    let reset = [field(1, "shipping"), field(2, field(1, "orders"))].concat();
    assert_eq!(broker.grpc().call(&broker.token("bob"), "UpdateOffset", &reset).status(), OK);

    let mut raw = Raw::connect(broker.server.addr());
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 1 }];
    let topics = vec![DeleteRecordsTopic { name: "orders".into(), partitions }];
    raw.call(2, &DeleteRecordsRequest { topics, ..Default::default() });
    let topics = vec![WritableTxnMarkerTopic { name: "orders".into(), partition_indexes: vec![0] }];
    raw.call(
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
    raw.call(1, &UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() });
    let configs =
        vec![AlterableConfig { name: "root".into(), value: Some("ERROR".into()), ..Default::default() }];
    let resources =
        vec![AlterConfigsResource { resource_type: BROKER_LOGGER, resource_name: "1".into(), configs }];
    raw.call(1, &IncrementalAlterConfigsRequest { resources, ..Default::default() });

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

/// Asserts that the log has exactly one audit line with each of these beginnings.
fn assert_audited_once(broker: &Fixture, lines: &[&str]) {
    let log = broker.server.whole_log();
    for line in lines {
        assert_eq!(log.matches(&format!("klamm_broker::audit: {line}")).count(), 1, "{line}\n{log}");
    }
}

#[test]
#[ignore = "needs clients: ./test main"]
fn logins_and_denials_name_their_user() {
    let broker = Fixture::secured(&[]).with_orders();
    let alice = broker.token("alice");
    broker.http(&alice, "GET /metrics");
    broker.acls("alice", "allow", "describe:cluster");
    for request in ["DELETE /api/v1/topics/orders", "POST /api/v1/reload", "DELETE /api/v1/mirrors/standby"] {
        for _ in 0..2 {
            assert_eq!(broker.http(&alice, request).0, 403, "{request}");
        }
    }
    broker.http(&alice, "GET /api/v1/groups");
    broker.http(&basic("mallory:guess"), "GET /api/v1/cluster");
    run_klamm(&["topic", "list", "-b", broker.server.addr(), "--as", "eve:guess"], &[]);
    broker.cli("topic list").expect_success("listing");
    assert_audited_once(
        &broker,
        &[
            "access denied operation=Describe resource=cluster principal=User:alice",
            "access denied operation=Describe resource=topic:orders principal=User:alice client=http",
            "access denied operation=AlterConfigs resource=cluster principal=User:alice",
            "access denied operation=Alter resource=cluster principal=User:alice",
            "login succeeded mechanism=token principal=User:alice",
            "login succeeded mechanism=SCRAM-SHA-256 principal=User:admin",
        ],
    );
    let log = broker.server.whole_log();
    for user in ["user=mallory", "user=eve"] {
        assert!(
            log.lines().any(|line| line.contains("login failed") && line.contains(user)),
            "{user}\n{log}"
        );
    }
    assert!(!log.contains("guess") && !log.contains("resource=group:billing"), "{log}");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn forks_share_groups_and_deleted_users_are_audited() {
    let broker = Fixture::secured(&[]).with_orders();
    broker.admin(r#"PUT /api/v1/users/bob {"password":"builder"}"#);
    for line in [
        "topic fork orders copy",
        "group reset workers --share --topic orders --to earliest --execute",
        "group delete-offsets workers --topic orders",
        "user delete bob",
    ] {
        broker.cli(line).expect_success(line);
    }
    assert_audited_once(
        &broker,
        &[
            "topic forked topic=copy source=orders principal=User:admin",
            "share group offsets reset group=workers partitions=1 principal=User:admin",
            "share group offsets deleted group=workers topics=1 principal=User:admin",
            "user deleted user=bob principal=User:admin",
        ],
    );
}

#[test]
#[ignore = "needs clients: ./test main"]
fn resets_by_kafkas_protocol_are_audited_and_a_series_of_commits_only_once() {
    let broker = Fixture::secured(&[]).with_orders();
    broker.cli("group reset shipping --topic orders --to latest --execute").expect_success("the reset");
    let mut raw = connect(&broker, &broker.token("admin"));
    for offset in 0..20 {
        assert!(raw.call(8, &to_commit("assigned", offset)).topics[0].partitions[0].error_code.is_ok());
    }
    let denied = connect(&broker, &broker.token("alice")).call(8, &to_commit("billing", 1));
    assert!(denied.topics[0].partitions[0].error_code.is_err());
    assert_audited_once(
        &broker,
        &[
            "offsets committed by a non-member group=shipping partitions=1 principal=User:admin",
            "offsets committed by a non-member group=assigned partitions=1 principal=User:admin",
        ],
    );
    // The reset by REST in `with_orders` has only its own event, and the denied commit changed nothing.
    let log = broker.server.whole_log();
    assert!(!log.contains("non-member group=billing"), "{log}");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_denial_of_the_registry_or_a_backup_is_one_event() {
    let (broker, folder) = (Fixture::secured(&[]), TempDir::new());
    broker.admin(r#"PUT /api/v1/users/bob {"password":"builder"}"#);
    let register = r#"POST /subjects/orders-key/versions {"schema":"\"long\""}"#;
    assert_eq!(broker.http(&broker.token("alice"), register).0, 403);
    let location = folder.file("backups").display().to_string();
    run_klamm(&["backup", "create", &location, "-b", broker.server.addr(), "--as", "bob:builder"], &[]);
    let log = broker.server.whole_log();
    let denials: Vec<_> = log
        .lines()
        .filter(|line| line.contains("klamm_broker::audit: ") && line.contains(" denied "))
        .collect();
    assert_eq!(denials.len(), 2, "{log}");
    assert!(denials[0].contains("resource=topic:orders principal=User:alice"), "{log}");
    assert!(denials[1].contains("resource=cluster principal=User:bob"), "{log}");
}
