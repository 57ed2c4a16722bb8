//! Teams, roles and the groups of tokens. The team `red` has the user alice, and `blue` has the group finance.

use klamm_conformance::{Finished, Raw, TempDir, batch, records, run_klamm, to_produce};
use klamm_protocol::join_group::JoinGroupRequestProtocol;
use klamm_protocol::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use klamm_protocol::{
    CreateDelegationTokenRequest, EndTxnRequest, ErrorCode, JoinGroupRequest, OffsetCommitRequest,
    SyncGroupRequest,
};
use klamm_testing::wait_until;
use serde_json::{Value, json};

use super::Fixture;
use super::secured::{
    begin_transaction, cluster, connect, restart, restartable, to_create, to_result, token_with_groups,
};

const GROUPS_CLAIM: &str = "sasl.oauthbearer.groups.claim.name=groups";
const TOPIC_DENIED: ErrorCode = ErrorCode::TOPIC_AUTHORIZATION_FAILED;

fn run(broker: &Fixture, line: &str) -> String {
    String::from_utf8(broker.cli(line).expect_success(line)).unwrap()
}

fn output(finished: &Finished) -> String {
    format!("{}{}", String::from_utf8_lossy(&finished.stdout), finished.stderr)
}

fn create_teams(broker: &Fixture) {
    run(broker, "team create red --member alice");
    run(broker, "team create blue --member Group:finance");
}

fn with_teams() -> Fixture {
    let broker = Fixture::secured(&[GROUPS_CLAIM]);
    create_teams(&broker);
    broker
}

/// The token of a member of `blue`.
fn bob(broker: &Fixture) -> String {
    token_with_groups(broker, "bob", &["everyone", "finance"])
}

fn role(broker: &Fixture, name: &str) -> Value {
    serde_json::from_str(&broker.admin(&format!("GET /api/v1/roles/{name}"))).unwrap()
}

fn role_exists(broker: &Fixture, name: &str) -> bool {
    let (status, body) = broker.http(&broker.token("admin"), &format!("GET /api/v1/roles/{name}"));
    assert!(matches!(status, 200 | 404), "{status} {body}");
    status == 200
}

fn create(raw: &mut Raw, topic: &str) -> ErrorCode {
    raw.call(7, &to_create(topic)).topics[0].error_code
}

fn produce_in_transaction(raw: &mut Raw, id: &str, topic: &str) -> Result<(), ErrorCode> {
    let open = begin_transaction(raw, id, topic)?;
    let commit = EndTxnRequest {
        transactional_id: id.into(),
        producer_id: open.producer_id,
        producer_epoch: open.producer_epoch,
        committed: true,
    };
    to_result(raw.call(3, &commit).error_code)
}

/// Joins a new group, fetches partition 0, commits its offset, and returns the first value.
fn consume_in_group(raw: &mut Raw, group: &str, topic: &str) -> Result<String, ErrorCode> {
    // Version 0 of a subscription: one topic, and no user data.
    let name_bytes = u8::try_from(topic.len()).unwrap();
    let subscription =
        [&[0_u8, 0, 0, 0, 0, 1, 0, name_bytes][..], topic.as_bytes(), &[0xff_u8; 4][..]].concat();
    let join = JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata: subscription.into() }],
        ..Default::default()
    };
    let member = raw.call(3, &join);
    to_result(member.error_code)?;
    let sync = SyncGroupRequest {
        group_id: group.into(),
        generation_id: member.generation_id,
        member_id: member.member_id.clone(),
        ..Default::default()
    };
    to_result(raw.call(2, &sync).error_code)?;
    let fetched = raw.fetch(topic, 0, 0);
    to_result(fetched.error_code)?;
    let partitions = vec![OffsetCommitRequestPartition { committed_offset: 1, ..Default::default() }];
    let commit = OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: member.generation_id,
        member_id: member.member_id,
        topics: vec![OffsetCommitRequestTopic { name: topic.into(), partitions, ..Default::default() }],
        ..Default::default()
    };
    to_result(raw.call(8, &commit).topics[0].partitions[0].error_code)?;
    Ok(records(&fetched).remove(0).1)
}

fn register(broker: &Fixture, token: &str, subject: &str) -> u16 {
    let schema = json!({"schema": "\"string\""});
    broker.http(token, &format!("POST /subjects/{subject}/versions {schema}")).0
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_team_works_only_within_its_prefix() {
    let broker = with_teams();
    let teams = [(broker.token("alice"), "red", "blue"), (bob(&broker), "blue", "red")];
    for (token, own, _) in &teams {
        let (mut raw, topic) = (connect(&broker, token), format!("{own}.orders"));
        raw.create(&topic, 1, &[]);
        raw.append(&topic, 0, batch(&["pen"]));
        assert_eq!(produce_in_transaction(&mut raw, &format!("{own}.writer"), &topic), Ok(()));
        assert_eq!(consume_in_group(&mut raw, &format!("{own}.readers"), &topic), Ok("pen".to_owned()));
        assert_eq!(register(&broker, token, &format!("{topic}-value")), 200);
    }
    for (token, own, other) in &teams {
        let mut raw = connect(&broker, token);
        let (own_topic, topic) = (format!("{own}.orders"), format!("{other}.orders"));
        assert_eq!(create(&mut raw, &format!("{other}.new")), TOPIC_DENIED);
        assert_eq!(create(&mut raw, &format!("{own}dish")), TOPIC_DENIED);
        assert_eq!(raw.produce(&topic, 0, batch(&["ink"])).error_code, TOPIC_DENIED);
        assert_eq!(produce_in_transaction(&mut raw, &format!("{own}.intruder"), &topic), Err(TOPIC_DENIED));
        assert_eq!(
            produce_in_transaction(&mut raw, &format!("{other}.writer"), &own_topic),
            Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
        );
        assert_eq!(consume_in_group(&mut raw, &format!("{own}.intruders"), &topic), Err(TOPIC_DENIED));
        assert_eq!(
            consume_in_group(&mut raw, &format!("{other}.readers"), &own_topic),
            Err(ErrorCode::GROUP_AUTHORIZATION_FAILED)
        );
        assert_eq!(register(&broker, token, &format!("{topic}-key")), 403);
        let (status, listing) = broker.http(token, "GET /api/v1/topics");
        assert!(status == 200 && listing.contains(&own_topic) && !listing.contains(&topic), "{listing}");
    }
    // The rights come from the token's groups, and not from the user's name.
    assert_eq!(create(&mut connect(&broker, &broker.token("bob")), "blue.new"), TOPIC_DENIED);
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_prefix_may_not_overlap_that_of_another_team() {
    let broker = with_teams();
    for prefix in ["red.", "red.eu.", "re"] {
        let refusal = broker.cli(&format!("team create green --prefix {prefix} --member carol"));
        assert!(!refusal.status.success() && refusal.stderr.contains("red"), "{prefix}: {refusal:?}");
        assert!(!role_exists(&broker, "green"), "{prefix}");
    }
    run(&broker, "team create green --prefix reddish. --member carol");
    assert_eq!(create(&mut connect(&broker, &broker.token("carol")), "reddish.orders"), ErrorCode::NONE);
}

#[test]
#[ignore = "needs clients: ./test main"]
fn members_share_the_quota_of_their_team() {
    let broker = Fixture::secured(&[GROUPS_CLAIM]);
    run(&broker, "team create red --member alice --member Group:finance --member carol --produce 1000");
    run(&broker, "quota set --user carol --produce 1000000");
    connect(&broker, &broker.token("admin")).create("red.orders", 1, &[]);
    let throttle_ms = |token: &str, bytes: usize| {
        let request = to_produce("red.orders", 0, batch(&[vec![b'x'; bytes]]));
        let response = connect(&broker, token).call(9, &request);
        assert_eq!(response.responses[0].partition_responses[0].error_code, ErrorCode::NONE);
        response.throttle_time_ms
    };
    assert_eq!(throttle_ms(&bob(&broker), 10), 0);
    // These bytes overdraw the quota by a minute.
    assert!(throttle_ms(&broker.token("alice"), 70_000) > 0);
    assert!(throttle_ms(&bob(&broker), 10) > 0);
    assert_eq!(throttle_ms(&broker.token("carol"), 10), 0);
    assert_eq!(throttle_ms(&broker.token("admin"), 10), 0);
}

#[test]
#[ignore = "needs clients: ./test main"]
fn acl_check_names_the_deciding_rule() {
    let broker = with_teams();
    run(&broker, "acl deny Group:contractors read topic:red.salaries");
    // The question, the exit status, and the principal of the deciding rule.
    for (question, status, principal) in [
        ("alice read topic:red.salaries", 0, "Role:red"),
        ("bob write topic:blue.orders --group finance", 0, "Role:blue"),
        ("bob write topic:blue.orders --group Group:finance", 0, "Role:blue"),
        ("alice read topic:red.salaries --group everyone --group contractors", 2, "Group:contractors"),
        ("alice read topic:blue.orders", 2, ""),
        ("bob write topic:blue.orders", 2, ""),
        // An error has another status than a denial.
        ("bob fly topic:blue.orders", 1, ""),
    ] {
        let check = broker.cli(&format!("acl check {question}"));
        let text = output(&check);
        assert_eq!(check.status.code(), Some(status), "{question}: {text}");
        assert!(text.contains(principal), "{question}: {text}");
    }
    // The broker decides as the check says: a group's denial wins over a role's permission.
    connect(&broker, &broker.token("alice")).create("red.salaries", 1, &[]);
    let contractor = token_with_groups(&broker, "alice", &["contractors"]);
    assert_eq!(connect(&broker, &contractor).fetch("red.salaries", 0, 0).error_code, TOPIC_DENIED);
}

#[test]
#[ignore = "needs clients: ./test main"]
fn changes_of_a_role_apply_to_open_connections() {
    let broker = with_teams();
    let (mut alice, mut member) = (connect(&broker, &broker.token("alice")), connect(&broker, &bob(&broker)));
    run(&broker, "role add blue alice");
    assert_eq!(create(&mut alice, "blue.first"), ErrorCode::NONE);
    run(&broker, "role remove blue alice");
    assert_eq!(create(&mut alice, "blue.second"), TOPIC_DENIED);
    assert_eq!(create(&mut member, "blue.second"), ErrorCode::NONE);

    run(&broker, "quota set --user Role:blue --produce 1000000");
    assert!(run(&broker, "role list").contains("Group:finance"));
    run(&broker, "role delete blue");
    assert_eq!(create(&mut member, "blue.third"), TOPIC_DENIED);
    assert!(!role_exists(&broker, "blue"));
    for line in ["role list", "acl list", "quota list"] {
        let listing = run(&broker, line);
        assert!(!listing.contains("blue"), "{line}: {listing}");
    }
    assert_eq!(create(&mut alice, "red.first"), ErrorCode::NONE);
}

#[test]
#[ignore = "needs clients: ./test main"]
fn changing_roles_needs_alter_on_the_cluster() {
    let broker = with_teams();
    broker.admin(r#"PUT /api/v1/users/alice {"password":"wonderland"}"#);
    broker.acls("alice", "allow", "describe:cluster describeconfigs:cluster");
    let (before, alice) = (role(&broker, "blue"), broker.token("alice"));
    for request in [
        r#"POST /api/v1/roles/blue/members ["User:alice"]"#,
        r#"DELETE /api/v1/roles/blue/members ["Group:finance"]"#,
        "DELETE /api/v1/roles/blue",
    ] {
        assert_eq!(broker.http(&alice, request).0, 403, "{request}");
    }
    let as_alice = |line: &str| {
        let login = ["-b", broker.server.addr(), "--as", "alice:wonderland"];
        let words: Vec<&str> = login.into_iter().chain(line.split(' ')).collect();
        run_klamm(&words, &[])
    };
    for line in
        ["role add blue alice", "role remove blue Group:finance", "role delete blue", "team create green"]
    {
        assert_eq!(as_alice(line).status.code(), Some(1), "{line}");
    }
    as_alice("role list").expect_success("listing roles");
    assert_eq!(role(&broker, "blue"), before);
    assert!(!role_exists(&broker, "green"));

    broker.acls("alice", "allow", "alter:cluster");
    as_alice("role add blue alice").expect_success("adding a member");
}

/// Asserts that both teams can create a topic through this broker, each only within its prefix.
fn assert_teams_create_topics(broker: &Fixture, name: &str) {
    for (token, own, other) in [(broker.token("alice"), "red", "blue"), (bob(broker), "blue", "red")] {
        let attempt = |team: &str| create(&mut connect(broker, &token), &format!("{team}.{name}"));
        // An attempt that timed out during an election may have created the topic.
        wait_until(&format!("{own}.{name} is created"), || {
            matches!(attempt(own), ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS)
        });
        wait_until(&format!("{other}.{name} is denied"), || attempt(other) == TOPIC_DENIED);
    }
}

#[test]
#[ignore = "needs clients: ./test main"]
fn roles_hold_on_every_broker_and_after_restarts() {
    let mut brokers = cluster(&[GROUPS_CLAIM]);
    create_teams(&brokers[1]);
    // Two of the brokers forward CreateTopics to the controller.
    for (index, broker) in brokers.iter().enumerate() {
        assert_teams_create_topics(broker, &format!("before-{index}"));
    }
    for broker in &mut brokers {
        restart(broker);
    }
    for (index, broker) in brokers.iter().enumerate() {
        assert_teams_create_topics(broker, &format!("after-{index}"));
    }
}

#[test]
#[ignore = "needs clients: ./test main"]
fn roles_survive_a_backup_and_restore() {
    let (source, target, folder) = (with_teams(), Fixture::secured(&[GROUPS_CLAIM]), TempDir::new());
    let location = folder.file("backups").display().to_string();
    run(&source, &format!("backup create {location}"));
    run(&target, &format!("restore {location}"));
    for name in ["red", "blue"] {
        assert_eq!(role(&target, name), role(&source, name));
    }
    assert_teams_create_topics(&target, "restored");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_login_with_groups_gets_no_delegation_token() {
    let broker = Fixture::secured(&[GROUPS_CLAIM, "klamm.delegation.tokens=enabled"]);
    let request = CreateDelegationTokenRequest { max_lifetime_ms: -1, ..Default::default() };
    let outcome = |token: &str| connect(&broker, token).call(3, &request).error_code;
    assert_eq!(outcome(&bob(&broker)), ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
    assert_eq!(outcome(&broker.token("bob")), ErrorCode::NONE);
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_role_holds_2000_members() {
    let mut broker = restartable(&[]);
    run(&broker, "team create red");
    let members: Vec<String> = (0..2000).map(|number| format!("User:member-{number:04}")).collect();
    broker.admin(&format!("POST /api/v1/roles/red/members {}", json!(members)));
    restart(&mut broker);
    assert_eq!(role(&broker, "red")["members"], json!(members));
    let attempt = |user: &str| create(&mut connect(&broker, &broker.token(user)), &format!("red.{user}"));
    let users = ["member-0000", "member-1999", "member-2000"];
    assert_eq!(users.map(attempt), [ErrorCode::NONE, ErrorCode::NONE, TOPIC_DENIED]);
    broker.admin(&format!("DELETE /api/v1/roles/red/members {}", json!(members[1..])));
    assert_eq!(role(&broker, "red")["members"], json!(["User:member-0000"]));
    assert_eq!(attempt("member-1999"), TOPIC_DENIED);
}

#[test]
#[ignore = "needs clients: ./test main"]
fn creating_a_team_again_adds_no_rights() {
    let broker = Fixture::secured(&[]);
    run(&broker, "team create search --prefix s- --member alice");
    run(&broker, "acl remove Role:search all transactionalid:s-*");
    let before = run(&broker, "acl list");
    assert!(run(&broker, "team create search --member bob").ends_with("begin with s-\n"));
    assert_eq!(run(&broker, "acl list"), before);
    assert_eq!(create(&mut connect(&broker, &broker.token("bob")), "s-new"), ErrorCode::NONE);
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_rule_is_enforced_or_questioned() {
    let broker = Fixture::secured(&[]);
    run(&broker, "acl allow alice create topic:* --host 127.0.0.0/8");
    run(&broker, "acl deny alice create topic:closed --host 127.0.0.0/30");
    run(&broker, "acl deny alice create topic:open --host 127.0.0.4/30");
    let mut raw = connect(&broker, &broker.token("alice"));
    assert_eq!(["open", "closed"].map(|topic| create(&mut raw, topic)), [ErrorCode::NONE, TOPIC_DENIED]);
    let refused = broker.cli("acl deny alice read topic:open --host 127.0.0.0/99");
    assert!(!refused.status.success() && refused.stderr.contains("10.0.0.0/8"), "{}", refused.stderr);
    assert!(!broker.cli("acl deny alice read topic:*.pay").status.success());
    for line in ["acl allow alice read topic:*.pay", "acl list"] {
        let text = output(&broker.cli(line));
        assert!(text.contains("has no effect"), "{text}");
    }
}
