//! Fetching from followers (KIP-392): three brokers in three racks, on their own disks and over a shared store.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::thread;
use std::time::SystemTime;

use bytes::Bytes;
use klamm_conformance::{Client, Raw, Read, Record, Server, Tool, batch, not_run, records, to_fetch};
use klamm_protocol::create_acls::AclCreation;
use klamm_protocol::create_topics::{CreatableTopic, CreatableTopicConfig};
use klamm_protocol::fetch::PartitionData;
use klamm_protocol::{CreateAclsRequest, CreateTopicsRequest, DeleteTopicsRequest, ErrorCode, FetchRequest};
use klamm_records::{BatchBuilder, Codec, Compression};
use klamm_testing::{free_address, servers, wait_for};
use serde_json::json;

const TOPIC: &str = "zoned";
const RACKS: [&str; 3] = ["a", "b", "c"];
const SELECTOR: &str = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// Brokers by their positions; a broker's id is one more.
struct Cluster {
    brokers: Vec<Server>,
    http: [String; 3],
    _store: Option<servers::Server>,
}

fn address() -> String {
    free_address()
}

/// A fetch of partition 0 by a consumer in the rack of a broker.
fn in_rack(topic: &str, broker: usize, offset: i64) -> FetchRequest<'_> {
    FetchRequest { rack_id: RACKS[broker].into(), ..to_fetch(topic, 0, offset) }
}

fn fetch(raw: &mut Raw, request: &FetchRequest<'_>) -> PartitionData<'static> {
    raw.call(12, request).responses.remove(0).partitions.remove(0)
}

fn id(broker: usize) -> i32 {
    i32::try_from(broker).expect("a small number") + 1
}

impl Cluster {
    fn on_raft() -> Self {
        Self::on_raft_with(&[])
    }

    fn on_raft_with(more: &[&str]) -> Self {
        let peers = [(); 3].map(|()| address()).join(",");
        Self::start(&[&["--cluster", peers.as_str()][..], more].concat(), None)
    }

    fn over_redis() -> Option<Self> {
        match servers::Server::redis(&[]) {
            Ok(redis) => {
                let url = redis.url();
                Some(Self::start(&["--store", url.as_str()], Some(redis)))
            }
            Err(why) => {
                not_run(&format!("fetching from followers over redis: {why}"));
                None
            }
        }
    }

    fn start(arguments: &[&str], store: Option<servers::Server>) -> Self {
        let http = [(); 3].map(|()| address());
        let start = |broker: usize| {
            let (node, rack) = (format!("node.id={}", id(broker)), format!("broker.rack={}", RACKS[broker]));
            let own = ["-c", &node, "-c", &rack, "--http", &http[broker]];
            let common = [
                "-c",
                SELECTOR,
                "-c",
                "klamm.journal.file.bytes=1MiB",
                "-c",
                "auto.leader.rebalance.enable=false",
            ];
            Server::start(&[arguments, &own[..], &common[..]].concat())
        };
        let brokers = thread::scope(|scope| {
            let starting = [0, 1, 2].map(|broker| scope.spawn(move || start(broker)));
            starting.map(|broker| broker.join().expect("it starts"))
        });
        let cluster = Self { brokers: brokers.into(), http, _store: store };
        cluster.await_spread();
        cluster
    }

    /// Waits until each broker leads one of a new topic's three partitions. After that, no shard moves unasked.
    fn await_spread(&self) {
        let mut probes = 0;
        wait_for("a shard on each broker", || {
            probes += 1;
            let name = format!("probe-{probes}");
            self.create_with(&name, 3, &[]);
            let leaders: BTreeSet<_> = (0..3).map(|partition| self.leader_of(&name, partition)).collect();
            (leaders.len() == 3).then_some(())
        });
    }

    fn connect(&self, broker: usize) -> Raw {
        Raw::connect(self.brokers[broker].addr())
    }

    /// Creates a topic of one partition, and returns its leader.
    fn create(&self, name: &str, configs: &[(&'static str, &'static str)]) -> usize {
        self.create_with(name, 1, configs);
        self.leader(name)
    }

    fn create_with(&self, name: &str, num_partitions: i32, configs: &[(&'static str, &'static str)]) {
        let mut raw = self.connect(0);
        let config = |&(key, value): &(&'static str, &'static str)| CreatableTopicConfig {
            name: key.into(),
            value: Some(value.into()),
        };
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions,
            replication_factor: -1,
            configs: configs.iter().map(config).collect(),
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
        wait_for("the topic", || {
            let error = raw.call(7, &request).topics[0].error_code;
            [ErrorCode::NONE, ErrorCode::TOPIC_ALREADY_EXISTS].contains(&error).then_some(())
        });
    }

    fn leader(&self, topic: &str) -> usize {
        self.leader_of(topic, 0)
    }

    fn leader_of(&self, topic: &str, partition: i32) -> usize {
        wait_for("a leader", || {
            (0..3).find(|broker| self.connect(*broker).fetch(topic, partition, 0).error_code.is_ok())
        })
    }

    /// Waits until the leader redirects to another broker, and returns both.
    fn leader_and_follower(&self) -> (usize, usize) {
        wait_for("a redirect", || {
            let leader = self.leader(TOPIC);
            let follower = (leader + 1) % 3;
            let response = fetch(&mut self.connect(leader), &in_rack(TOPIC, follower, 0));
            (response.error_code.is_ok() && response.preferred_read_replica == id(follower))
                .then_some((leader, follower))
        })
    }

    /// Waits until a follower's response to a fetch from `offset` begins with this record, and returns the follower.
    fn await_at_follower(&self, offset: i64, first: (i64, &str)) -> usize {
        wait_for(&format!("{first:?} at a follower"), || {
            let (_, follower) = self.leader_and_follower();
            let read = records(&fetch(&mut self.connect(follower), &in_rack(TOPIC, follower, offset)));
            (read.first() == Some(&(first.0, first.1.to_owned()))).then_some(follower)
        })
    }

    /// How many records of the topic a broker has served.
    fn served(&self, broker: usize) -> u64 {
        let (mut stream, mut text) = (TcpStream::connect(&self.http[broker]).expect("HTTP"), String::new());
        stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").expect("a request");
        stream.read_to_string(&mut text).expect("a response");
        let name = format!("klamm_topic_fetched_records_total{{topic=\"{TOPIC}\"}} ");
        text.lines()
            .find_map(|line| line.strip_prefix(&name))
            .map_or(0, |count| count.parse().expect("a count"))
    }
}

fn a_follower_serves_what_the_leader_serves(cluster: &Cluster) {
    cluster.create(TOPIC, &[]);
    let mut producer = Client::start(Tool::Confluent, cluster.brokers[0].addr());
    for end in ["commit", "abort"] {
        let how = json!({"member": "a", "transactional_id": "zoned", "end": end});
        producer.transact(TOPIC, &Record::text(2, end), how).expect("the transaction ends");
    }
    let (leader, follower) = cluster.leader_and_follower();
    let (mut at_leader, mut at_follower) = (cluster.connect(leader), cluster.connect(follower));
    let committed = FetchRequest { isolation_level: 1, ..to_fetch(TOPIC, 0, 0) };
    let expected = wait_for("both markers", || {
        Some(fetch(&mut at_leader, &committed)).filter(|response| response.last_stable_offset == 6)
    });
    assert_eq!(expected.preferred_read_replica, -1, "a consumer without a rack stays");
    assert_eq!(expected.aborted_transactions.as_ref().map(Vec::len), Some(1));
    let committed = FetchRequest { isolation_level: 1, ..in_rack(TOPIC, follower, 0) };
    let response = wait_for("the follower", || {
        Some(fetch(&mut at_follower, &committed)).filter(|response| response.last_stable_offset == 6)
    });
    assert_eq!(response, expected);

    // A waiting fetch is woken, also while the owner seals and trims its journal.
    let (large, mut woken) = ("x".repeat(400_000), 0);
    for offset in 6..16 {
        let waiting = FetchRequest { max_wait_ms: 600_000, ..in_rack(TOPIC, follower, offset) };
        let sent = at_follower.send(12, &waiting);
        assert_eq!(at_leader.append(TOPIC, 0, batch(&[&large])), offset);
        let response = at_follower.receive::<FetchRequest<'_>>(sent).responses.remove(0).partitions.remove(0);
        // On an overloaded machine the replica may be too far behind for a moment.
        if response.error_code != ErrorCode::NOT_LEADER_OR_FOLLOWER {
            assert!(records(&response) == [(offset, large.clone())], "{:?}", response.error_code);
            woken += 1;
        }
    }
    assert!(woken > 0, "the follower answered no waiting fetch");
    for offset in 6..16 {
        let response = wait_for("sealed records", || {
            cluster.leader_and_follower();
            Some(fetch(&mut at_follower, &in_rack(TOPIC, follower, offset)))
                .filter(|one| one.error_code.is_ok())
        });
        assert!(records(&response)[0] == (offset, large.clone()));
    }

    // Only the leader says that an offset is out of range.
    let beyond = in_rack(TOPIC, follower, 1000);
    let response = fetch(&mut at_follower, &beyond);
    assert_eq!(
        (response.error_code, response.preferred_read_replica),
        (ErrorCode::NOT_LEADER_OR_FOLLOWER, id(leader))
    );
    let response = fetch(&mut at_leader, &beyond);
    assert_eq!((response.error_code, response.preferred_read_replica), (ErrorCode::OFFSET_OUT_OF_RANGE, -1));
    assert_eq!(
        at_follower.fetch(TOPIC, 0, 0).error_code,
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
        "without a rack"
    );

    // An incremental response has the redirect, although nothing else has changed.
    let begin = FetchRequest { session_epoch: 0, ..to_fetch(TOPIC, 0, 16) };
    let (session_id, mut session_epoch) = (at_leader.call(12, &begin).session_id, 0);
    let redirect = wait_for("a redirect in a session", || {
        session_epoch += 1;
        let request =
            FetchRequest { session_id, session_epoch, topics: Vec::new(), ..in_rack(TOPIC, follower, 0) };
        at_leader.call(12, &request).responses.pop()?.partitions.pop()
    });
    assert_eq!((redirect.error_code, redirect.preferred_read_replica), (ErrorCode::NONE, id(follower)));

    // Nobody follows a shard in memory.
    let owner = cluster.create("volatile", &[("klamm.storage.class", "memory")]);
    let (mut at_owner, other) = (cluster.connect(owner), (owner + 1) % 3);
    let request = in_rack("volatile", other, 0);
    assert_eq!(fetch(&mut at_owner, &request).preferred_read_replica, -1);
    assert!(fetch(&mut cluster.connect(other), &request).error_code.is_err());

    let delete =
        DeleteTopicsRequest { topic_names: vec![TOPIC.into()], timeout_ms: 10_000, ..Default::default() };
    wait_for("a response to the deletion", || {
        let error = at_leader.call(5, &delete).responses[0].error_code;
        [ErrorCode::NONE, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION].contains(&error).then_some(())
    });
    wait_for("the deletion", || {
        let error = fetch(&mut at_follower, &in_rack(TOPIC, follower, 6)).error_code;
        assert_ne!(error, ErrorCode::OFFSET_OUT_OF_RANGE);
        (error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION).then_some(())
    });
}

#[derive(Clone, Copy)]
enum Victim {
    Leader,
    Follower,
}

/// librdkafka and Java read from the follower in their rack. Then a broker is killed, and they read on.
fn consumers_outlive(victim: Victim, mut cluster: Cluster) {
    const TOTAL: u64 = 1000;
    cluster.create(TOPIC, &[]);
    let (leader, follower) = cluster.leader_and_follower();
    let survivor = cluster.brokers[3 - leader - follower].addr().to_owned();
    let (rack, total) = (format!("client.rack={}", RACKS[follower]), TOTAL.to_string());
    let kcat = ["-b", &survivor, "-t", TOPIC, "-p", "0"];
    let lines =
        |from: u64| (from..TOTAL).map(|number| format!("{number}\n")).collect::<String>().into_bytes();
    thread::scope(|scope| {
        let librdkafka = scope.spawn(|| {
            // Not kcat: librdkafka 2.0 stays with a dead preferred replica until its lease of five minutes ends.
            let mut consumer = Client::start(Tool::Confluent, &survivor);
            let read =
                consumer.consume_in_rack(TOPIC, RACKS[follower], usize::try_from(TOTAL).expect("it fits"));
            let line = |read: Read| [read.record.value.expect("a value"), b"\n".to_vec()].concat();
            read.into_iter().flat_map(line).collect::<Vec<_>>()
        });
        let java = scope.spawn(|| {
            let source = ["--bootstrap-server", &survivor, "--topic", TOPIC, "--partition", "0"];
            let options = ["--offset", "earliest", "--max-messages", &total, "--command-property", &rack];
            Tool::ConsoleConsumer.run(&[&source[..], &options[..]].concat(), vec![])
        });
        let (mut at_leader, mut written) = (cluster.connect(leader), 0);
        let served = || [leader, follower].map(|broker| cluster.served(broker));
        wait_for("a record that both get from the follower", || {
            let before = served();
            at_leader.append(TOPIC, 0, batch(&[written.to_string()]));
            written += 1;
            let least = u64::max(2 * written, before[0] + before[1] + 2);
            let after = wait_for("both consumers", || Some(served()).filter(|now| now[0] + now[1] >= least));
            (after == [before[0], before[1] + 2]).then_some(())
        });
        let victim = match victim {
            Victim::Leader => leader,
            Victim::Follower => follower,
        };
        cluster.brokers[victim].kill9();
        let options = ["-P", "-E", "-X", "enable.idempotence=true"];
        Tool::Kcat.run(&[&kcat[..], &options[..]].concat(), lines(written));
        assert!(librdkafka.join().expect("librdkafka ends") == lines(0), "librdkafka read other records");
        assert!(java.join().expect("Java ends") == lines(0), "Java read other records");
    });
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_raft_follower_serves_what_the_leader_serves() {
    a_follower_serves_what_the_leader_serves(&Cluster::on_raft());
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_follower_over_a_shared_store_serves_what_the_leader_serves() {
    if let Some(cluster) = Cluster::over_redis() {
        a_follower_serves_what_the_leader_serves(&cluster);
    }
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_follower_applies_acls() {
    let cluster =
        Cluster::on_raft_with(&["-c", "authorization=acls", "-c", "allow.everyone.if.no.acl.found=true"]);
    cluster.create(TOPIC, &[]);
    let (leader, _) = cluster.leader_and_follower();
    cluster.connect(leader).append(TOPIC, 0, batch(&["secret"]));
    let follower = cluster.await_at_follower(0, (0, "secret"));

    // It may still describe the topic, and write to it.
    let write_only = AclCreation {
        resource_type: 2, // topic
        resource_name: TOPIC.into(),
        resource_pattern_type: 3, // literal
        principal: "User:ANONYMOUS".into(),
        host: "*".into(),
        operation: 4,       // write
        permission_type: 3, // allow
    };
    let request = CreateAclsRequest { creations: vec![write_only] };
    wait_for("the ACL", || {
        cluster.connect(leader).call(3, &request).results[0].error_code.is_ok().then_some(())
    });
    for broker in [follower, leader] {
        let refusal = wait_for("a refusal", || {
            Some(fetch(&mut cluster.connect(broker), &in_rack(TOPIC, follower, 0)))
                .filter(|response| response.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED)
        });
        assert!(records(&refusal).is_empty());
        assert_eq!((refusal.high_watermark, refusal.preferred_read_replica), (-1, -1));
    }
}

/// A batch of keys and values, with the current time.
fn keyed(pairs: &[(&str, &str)]) -> Bytes {
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970");
    let now_ms = i64::try_from(now.as_millis()).expect("it fits");
    let mut builder = BatchBuilder::new(Compression::of(Codec::None));
    for (key, value) in pairs {
        builder.push(now_ms, Some(key.as_bytes()), Some(value.as_bytes()), &[]);
    }
    builder.build().expect("a batch")
}

/// The follower has the replaced record in its tail, and must not serve it from there.
#[test]
#[ignore = "needs clients: ./test main"]
fn a_follower_serves_a_compacted_topic() {
    let cluster = Cluster::on_raft_with(&["-c", "log.cleaner.backoff.ms=300"]);
    cluster.create(TOPIC, &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "500")]);
    let append = |pairs: &[(&str, &str)]| {
        let (leader, _) = cluster.leader_and_follower();
        cluster.connect(leader).append(TOPIC, 0, keyed(pairs))
    };
    assert_eq!(append(&[("a", "replaced"), ("b", "stays")]), 0);
    cluster.await_at_follower(0, (0, "replaced"));
    assert_eq!(append(&[("a", "newest")]), 2);
    cluster.await_at_follower(0, (1, "stays"));
    cluster.await_at_follower(2, (2, "newest"));
}

#[test]
#[ignore = "needs clients: ./test main"]
fn consumers_outlive_their_raft_follower() {
    consumers_outlive(Victim::Follower, Cluster::on_raft());
}

#[test]
#[ignore = "needs clients: ./test main"]
fn consumers_outlive_the_raft_leader() {
    consumers_outlive(Victim::Leader, Cluster::on_raft());
}

#[test]
#[ignore = "needs clients: ./test main"]
fn consumers_outlive_their_follower_over_a_shared_store() {
    if let Some(cluster) = Cluster::over_redis() {
        consumers_outlive(Victim::Follower, cluster);
    }
}

#[test]
#[ignore = "needs clients: ./test main"]
fn consumers_outlive_the_leader_over_a_shared_store() {
    if let Some(cluster) = Cluster::over_redis() {
        consumers_outlive(Victim::Leader, cluster);
    }
}
