//! Groups of the consumer protocol (KIP-848). Each wait checks that no partition has two owners. The scripts report how
//! many partitions a member has, never which: that is the assignor's choice.

mod migration;

use std::collections::BTreeSet;

use klamm_conformance::{Client, Record, Server, Tool, run_klamm, unique};
use klamm_protocol::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use klamm_protocol::{ConsumerGroupDescribeRequest, IncrementalAlterConfigsRequest, ListGroupsRequest};
use klamm_testing::wait_until;
use serde_json::{Value, json};

use crate::script::{
    Script, State, Supported, append_to, counts, shared, sorted, state, unless_unsupported, wait,
};

mod members {
    with_each_client! { super::come_and_go, [], confluent Confluent franz_go FranzGo java Java }
}

mod patterns {
    with_each_client! { super::pattern_matches_later_topic, [], confluent Confluent franz_go FranzGo java Java }
}

/// franz-go leaves without its instance id, which Kafka refuses, too.
mod statics {
    with_each_client! { super::static_member_returns, [], confluent Confluent java Java }
}

mod deaths {
    with_each_client! { super::member_dies, [], confluent Confluent franz_go FranzGo java Java }
}

mod restarts {
    use klamm_conformance::Tool;

    #[test]
    #[ignore = "needs clients: ./test main"]
    fn confluent() {
        super::broker_restarts(Tool::Confluent).expect("the library has the protocol");
    }

    #[test]
    #[ignore = "needs clients: ./test main"]
    fn franz_go() {
        super::broker_restarts(Tool::FranzGo).expect("the library has the protocol");
    }

    #[test]
    #[ignore = "needs clients: ./test main"]
    fn java() {
        super::broker_restarts(Tool::Java).expect("the library has the protocol");
    }
}

#[test]
#[ignore = "needs clients: ./test main"]
fn other_clients_report_no_support() {
    let server = Server::start(&[]);
    let join = json!({"do": "join", "member": "a", "group": "g", "topic": "t", "protocol": "consumer"});
    for tool in [Tool::KafkaPython, Tool::Aiokafka, Tool::Kafkajs, Tool::Sarama, Tool::Rust] {
        let joined = unless_unsupported(&mut Client::start(tool, server.addr()), join.clone());
        assert!(joined.is_err_and(|what| what.contains("consumer protocol")), "{tool:?}");
    }
}

/// Only a partition that moves is revoked, each record is read once, and commits are read back.
fn come_and_go(run: &mut Script) -> Supported {
    let both = two_members(run)?;
    assert_eq!(given_up(&both[0]), both[1].assigned, "a gave up what b got, and nothing else");
    run.report(format!("b came: {}; {}", counts(&both[0]), counts(&both[1])));
    describe_by_cli(run);
    let end = read_and_commit(run, "by two")?;
    let committed = run.committed();
    run.report(format!("{committed:?}"));

    let seen = run.state("b").records.len();
    run.to("a", "leave", json!({}))?;
    settle(run, &["b"], "b has all", |s| shared(s, 4));
    run.append(1);
    let alone = settle(run, &["b"], "b reads the last ones", |s| s[0].records.len() >= seen + 4);
    let mut last = alone[0].records[seen..].to_vec();
    last.sort();
    assert_eq!(last, run.written_from(end), "b goes on where a stopped");
    assert!(given_up(&alone[0]).is_empty(), "b kept its own: {alone:?}");
    run.report(format!("a left: {}", counts(&alone[0])));

    // franz-go needs a client that is made for transactions.
    if run.tool != Tool::FranzGo {
        commit_in_transaction(run, "b", end + 1);
    }
    run.to("b", "leave", json!({}))?;
    wait_until("the group is empty", || is_listed(run, "consumer", "Empty"));
    Ok(())
}

fn describe_by_cli(run: &mut Script) {
    let words = ["group", "describe", &run.group, "-o", "json", "-b", &run.address];
    let printed = run_klamm(&words, &[]).expect_success("klamm group describe");
    let described: Value = serde_json::from_slice(&printed).expect("JSON");
    let members = described["members"].as_array().expect("members");
    let owned: Vec<_> = members.iter().map(|member| member["partitions"].as_array().map(Vec::len)).collect();
    assert_eq!(owned, [Some(2), Some(2)], "{described}");
    assert_eq!(described["assignor"], "uniform", "{described}");
    run.report(format!("described as {}", described["state"]));
}

/// Commits `offset` of partition 0 in a transaction, with the id and the epoch of `member`.
fn commit_in_transaction(run: &mut Script, member: &str, offset: i64) {
    let how = json!({
        "member": "producer", "transactional_id": unique("transactional"), "end": "commit", "group": run.group,
        "consumer": member, "offsets": [[0, offset, ""]],
    });
    run.client.transact(&run.topic, &Record::text(1, "transacted"), how).expect("a transaction");
    wait_until("the transaction's offset takes effect", || run.committed()[0].1 == offset);
}

/// The topics are distinguished by their numbers of partitions.
fn pattern_matches_later_topic(run: &mut Script) -> Supported {
    let (later, unmatched) = (format!("{}-later", run.topic), format!("{}-other", run.topic));
    let mut raw = run.raw();
    raw.create(&unmatched, 7, &[]);
    run.append(1);
    let pattern = format!("{}(-later)?", run.topic);
    run.join("a", json!({"protocol": "consumer", "topic": null, "pattern": pattern}))?;
    let first = settle(run, &["a"], "a reads the first topic", |s| s[0].records.len() >= 4);
    assert!(shared(&first, 4), "a pattern matches whole names: {first:?}");
    assert!(is_listed(run, "consumer", "Stable"));

    // Kafka resolves a group's patterns at most every 10 s.
    raw.create(&later, 6, &[]);
    append_to(&mut raw, &later, 5, 1);
    let second = settle(run, &["a"], "a reads the later topic", |s| s[0].records.contains(&(5, 0)));
    assert_eq!(sorted(&second), [run.written_from(0), vec![(5, 0)]].concat(), "each record once");
    assert_eq!(counts(&second[0]), "assigned 6", "nothing was revoked");
    run.report(counts(&second[0]));
    run.to("a", "leave", json!({}))
}

/// The default session of 45 s outlasts the absence.
fn static_member_returns(run: &mut Script) -> Supported {
    /// The epoch of a static member that has left and keeps its partitions.
    const ABSENT_EPOCH: i32 = -2;
    let how = |instance: &str| json!({"protocol": "consumer", "assignor": "range", "instance": instance});
    run.join("a", how("first"))?;
    settle(run, &["a"], "a has all", |s| shared(s, 4));
    run.join("b", how("second"))?;
    let before = settle(run, &["a", "b"], "two each", |s| shared(s, 2));

    run.to("b", "leave", json!({}))?;
    let group_ids = vec![run.group.clone().into()];
    let (mut raw, describe) = (run.raw(), ConsumerGroupDescribeRequest { group_ids, ..Default::default() });
    wait_until("the instance id is released", || {
        raw.call(1, &describe).groups[0].members.iter().any(|member| member.member_epoch == ABSENT_EPOCH)
    });
    run.append(3);
    run.join("b", how("second"))?;
    let after = settle(run, &["a", "b"], "b is back and reads", |s| shared(s, 2) && sorted(s).len() >= 12);
    assert_eq!(sorted(&after), run.written_from(0), "each record once");
    assert_eq!(after[1].assigned, before[1].assigned, "b has what it had");
    assert_eq!(after[0].events, before[0].events, "a saw no change");
    assert_eq!(&*raw.call(1, &describe).groups[0].assignor_name, "range");
    run.report(format!("a: {}; b again: {}", counts(&after[0]), counts(&after[1])));
    Ok(())
}

/// The other member gets the partitions when the session has expired, and reads what was not committed.
fn member_dies(run: &mut Script) -> Supported {
    let how = json!({"protocol": "consumer", "assignor": "uniform"});
    set_group_config(run, "consumer.session.timeout.ms", "6000");
    let end = run.append(3);
    run.join("a", how.clone())?;
    let alone = settle(run, &["a"], "a reads all", |s| shared(s, 4) && s[0].records.len() == 12);
    run.commit("a", &alone[0].assigned, end, "")?;
    let mut process = run.another();
    unless_unsupported(&mut process, run.joining("b", how))?;
    let call = || exclusive(|| vec![run.state("a"), state(&mut process, "b")]);
    wait("two each", call, |s| shared(s, 2));
    run.append(2);
    let call = || exclusive(|| vec![run.state("a"), state(&mut process, "b")]);
    let both = wait("both read the new ones", call, |s| sorted(s).len() >= 20);
    assert_eq!(sorted(&both), run.written_from(0), "each record once");
    assert!(is_listed(run, "consumer", "Stable"));

    drop(process); // killed: it could not leave
    let alone = settle(run, &["a"], "a has all", |s| shared(s, 4) && s[0].records.len() >= 20);
    assert_eq!(sorted(&alone), run.written_from(0), "a read again only what b had read");
    assert_eq!(given_up(&alone[0]), both[1].assigned, "a kept its own");
    run.report(format!("b died: {}", counts(&alone[0])));
    run.to("a", "leave", json!({}))
}

fn set_group_config(run: &Script, name: &str, value: &str) {
    const GROUP: i8 = 32;
    const SET: i8 = 0;
    let config = AlterableConfig { name: name.into(), config_operation: SET, value: Some(value.into()) };
    let resource = AlterConfigsResource {
        resource_type: GROUP,
        resource_name: run.group.as_str().into(),
        configs: vec![config],
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let response = run.raw().call(1, &request);
    assert!(response.responses[0].error_code.is_ok(), "{response:?}");
}

/// Klamm alone: members keep their ids, epochs and partitions through `kill -9`.
fn broker_restarts(tool: Tool) -> Supported {
    let mut server = Server::start_like_oracle(&[]);
    let run = &mut Script::new(tool, server.addr());
    let before = two_members(run)?;
    let group_ids = vec![run.group.clone().into()];
    let describe = ConsumerGroupDescribeRequest { group_ids, ..Default::default() };
    let described = run.raw().call(1, &describe).groups;

    server.kill9();
    server.restart();
    read_and_commit(run, "after the restart")?;
    assert_eq!(run.raw().call(1, &describe).groups, described);
    assert_eq!(run.state("b").events, before[1].events, "b saw no change");
    // To get the rest, a must have sent heartbeats to the new process.
    run.to("b", "leave", json!({}))?;
    let alone = settle(run, &["a"], "a has all", |s| shared(s, 4));
    assert_eq!(given_up(&alone[0]), before[1].assigned, "a kept its own");
    Ok(())
}

/// The member `a` reads and commits ten records of each partition, then `b` joins. Gives their states in the stable group.
fn two_members(run: &mut Script) -> Supported<Vec<State>> {
    let how = json!({"protocol": "consumer"});
    let end = run.append(10);
    run.join("a", how.clone())?;
    let alone = settle(run, &["a"], "a reads all", |s| shared(s, 4) && s[0].records.len() == 40);
    run.commit("a", &alone[0].assigned, end, "by a alone")?;
    run.join("b", how)?;
    let both = settle(run, &["a", "b"], "two each", |s| shared(s, 2));
    wait_until("the group is stable", || is_listed(run, "consumer", "Stable"));
    Ok(both)
}

/// Both of [`two_members`] read five more records of each partition and commit them. Gives the end offset.
fn read_and_commit(run: &mut Script, metadata: &str) -> Supported<i64> {
    let end = run.append(5);
    let written = run.written_from(0);
    let both = settle(run, &["a", "b"], "both read the new ones", |s| sorted(s).len() >= written.len());
    assert_eq!(sorted(&both), written, "each record once");
    for (member, state) in ["a", "b"].into_iter().zip(&both) {
        run.commit(member, &state.assigned, end, metadata)?;
    }
    assert_committed(run, end, metadata);
    Ok(end)
}

fn assert_committed(run: &mut Script, offset: i64, metadata: &str) {
    let expected: Vec<_> = (0..4_i64).map(|partition| (partition, offset, metadata.to_owned())).collect();
    assert_eq!(run.committed(), expected);
}

/// Whether ListGroups gives the group this type and state. It also shows if a library fell back to the classic protocol.
fn is_listed(run: &Script, group_type: &str, state: &str) -> bool {
    let listed = run.raw().call(5, &ListGroupsRequest::default()).groups;
    let found = listed.iter().find(|group| *group.group_id == *run.group);
    found.is_some_and(|group| group.group_type == group_type && group.group_state == state)
}

/// [`Script::wait`] that checks [`exclusive`], and also waits for the callbacks: Java's follow its assignment.
fn settle(run: &mut Script, members: &[&str], what: &str, reached: impl Fn(&[State]) -> bool) -> Vec<State> {
    let call = || exclusive(|| members.iter().map(|member| run.state(member)).collect());
    wait(what, call, |states| {
        reached(states) && states.iter().all(|state| announced(state) == state.assigned)
    })
}

/// The members' states. Members are polled one after another, so only two equal rounds show a single moment.
///
/// # Panics
/// When a partition has two owners at such a moment.
fn exclusive(mut call: impl FnMut() -> Vec<State>) -> Vec<State> {
    let first = call();
    if first.len() == 1 {
        return first;
    }
    let second = call();
    if first.iter().zip(&second).all(|(old, new)| old.assigned == new.assigned && old.events == new.events) {
        let mut owned = BTreeSet::new();
        let mut partitions = second.iter().flat_map(|state| &state.assigned);
        assert!(
            partitions.all(|&partition| owned.insert(partition)),
            "a partition has two owners: {second:?}"
        );
    }
    second
}

/// The partitions that a member has by its callbacks.
fn announced(state: &State) -> BTreeSet<i64> {
    state.events.iter().fold(BTreeSet::new(), |owned, (what, partitions)| match what.as_str() {
        "assigned" => &owned | partitions,
        _ => &owned - partitions,
    })
}

/// The partitions that were ever revoked from a member, or that it lost.
fn given_up(state: &State) -> BTreeSet<i64> {
    let events = state.events.iter().filter(|(what, _)| what != "assigned");
    events.flat_map(|(_, partitions)| partitions.iter().copied()).collect()
}
