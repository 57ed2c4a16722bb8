//! Tests of the clusters that result from the environments of Kafka's container images, and from files.

use crate::{
    Config,
    config::{
        Inputs,
        kafka::{Container, translate},
    },
    stores::StorePlan,
};

const COMBINED: &str = "KAFKA_PROCESS_ROLES=broker,controller KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER \
    KAFKA_LISTENERS=PLAINTEXT://:19092,CONTROLLER://:9093,HOST://:9092 KAFKA_NODE_ID=2 \
    KAFKA_ADVERTISED_LISTENERS=HOST://localhost:39092,PLAINTEXT://b:19092 CLUSTER_ID=abcdefghijklmnopqrstuv \
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,HOST:PLAINTEXT";
const VOTERS: &str = "KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:9093,2@b:9093,3@c:9093";
const SECRET: &str = "KLAMM_CLUSTER_SECRET=0123456789abcdefghij";

/// Loads a configuration from space-separated environment variables. If a name is repeated, the later value wins.
fn load(parts: &[&str]) -> Result<Config, String> {
    let pairs = parts.iter().flat_map(|part| part.split(' ')).chain(["KLAMM_INSECURE=true"]);
    let pairs = pairs
        .filter_map(|pair| pair.split_once('='))
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let environment: Vec<_> = pairs.collect::<std::collections::BTreeMap<_, _>>().into_iter().collect();
    let container = Container::new(None, &environment);
    container.load(&Inputs { environment, ..Inputs::default() }).map_err(|error| error.to_string())
}

/// Returns the node's peer listen address, its advertised peer address, its seeds and the number of brokers it waits for, or "alone".
fn cluster(parts: &[&str]) -> String {
    match StorePlan::of(&load(parts).unwrap()).unwrap().cluster {
        Some(it) => format!("{} {} {} {}", it.listen, it.address, it.seeds.join(","), it.expected_brokers),
        None => "alone".to_owned(),
    }
}

#[track_caller]
fn assert_refused(parts: &[&str], reason: &str) {
    let error = load(parts).unwrap_err();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn voters_become_seeds() {
    assert_eq!(cluster(&[COMBINED, VOTERS]), "0.0.0.0:9093 b:9093 a:9093,b:9093,c:9093 3");
    let any_ids = "KAFKA_NODE_ID=0 KAFKA_CONTROLLER_QUORUM_VOTERS=2147483647@a:9093,0@[::2]:9093";
    assert_eq!(cluster(&[COMBINED, any_ids]), "0.0.0.0:9093 [::2]:9093 a:9093,[::2]:9093 2");
    assert!(load(&[COMBINED, VOTERS]).unwrap().caveats()[0].contains("no secret"));
}

#[test]
fn a_translated_file_has_the_same_cluster() {
    let kafka_settings = "process.roles=broker,controller\nnode.id=2\nlisteners=PLAINTEXT://b:9092,CONTROLLER://b:9093\n\
                  controller.quorum.voters=1@a:9093, 2@b:9093, 3@c:9093\ninsecure=true";
    let translated: String = translate(kafka_settings).iter().map(|one| format!("{one}\n")).collect();
    let config =
        Config::load(&Inputs { file: Some(("klamm.toml".into(), translated)), ..Inputs::default() }).unwrap();
    let cluster = StorePlan::of(&config).unwrap().cluster.unwrap();
    assert_eq!(
        (&*cluster.address, cluster.seeds.len(), cluster.expected_brokers, cluster.broker_id),
        ("b:9093", 3, 3, Some(2))
    );
}

#[test]
fn bootstrap_servers_become_seeds() {
    let servers = |list: &str| format!("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS={list}");
    assert_eq!(
        cluster(&[COMBINED, &servers("a:9093,b:9093,c:9093")]),
        "0.0.0.0:9093 b:9093 a:9093,b:9093,c:9093 3"
    );
    assert_eq!(cluster(&[COMBINED, &servers("a:9093")]), "0.0.0.0:9093 b:9093 a:9093 0");
    for own in ["b:9093", "localhost:9093"] {
        assert_eq!(cluster(&[COMBINED, &servers(own)]), "alone");
    }
}

#[test]
fn single_bootstrap_server_does_not_split_the_cluster() {
    let node = "KAFKA_PROCESS_ROLES=broker,controller KAFKA_NODE_ID=1 KAFKA_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093 \
        KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a:9093";
    let at = |host: &str| format!("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://{host}:9092");
    let factor = "KAFKA_DEFAULT_REPLICATION_FACTOR=3";
    assert_eq!(cluster(&[node, &at("b"), factor]), "0.0.0.0:9093 b:9093 a:9093 0");
    assert_refused(&[node, &at("b")], "if it names another");
    assert_refused(&[node, &at("")], "if it names another");
    assert_refused(&[node, &at("a"), factor], "cluster.bootstrap.expect=1");
    let first = cluster(&[node, &at("a"), factor, "KLAMM_CLUSTER_BOOTSTRAP_EXPECT=1"]);
    assert_eq!(first, "0.0.0.0:9093 a:9093 a:9093 1");
    for (host, more) in [("a", ""), ("localhost", ""), ("", "KAFKA_NODE_ID=0")] {
        assert_eq!(cluster(&[node, &at(host), more]), "alone", "{host}");
    }
}

#[test]
fn klamms_own_seeds_keep_tls_between_nodes() {
    let node = "KAFKA_SECURITY_INTER_BROKER_PROTOCOL=SSL KAFKA_SSL_KEYSTORE_LOCATION=a KAFKA_SSL_TRUSTSTORE_LOCATION=b";
    for kafka_settings in ["KAFKA_ZOOKEEPER_CONNECT=z:2181", VOTERS] {
        assert_refused(&[node, kafka_settings, "KLAMM_CLUSTER_SEEDS=a:9093"], "cluster.secret");
        assert!(
            load(&[node, kafka_settings, "KLAMM_CLUSTER_SEEDS=a:9093", SECRET])
                .unwrap()
                .verifies_peer_certificates()
        );
        assert!(!load(&[node, kafka_settings, "KLAMM_CLUSTER_SEEDS="]).unwrap().verifies_peer_certificates());
    }
}

#[test]
fn a_seed_uses_the_stores_of_its_controller_listener() {
    let seed = "KAFKA_PROCESS_ROLES=controller KAFKA_LISTENERS=CONTROLLER://:9093 \
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:SSL KAFKA_LISTENER_NAME_CONTROLLER_SSL_KEYSTORE_LOCATION=own \
        KAFKA_LISTENER_NAME_CONTROLLER_SSL_TRUSTSTORE_LOCATION=ca KAFKA_LISTENER_NAME_CONTROLLER_SSL_TRUSTSTORE_TYPE=PEM";
    for weaker in ["", "KAFKA_SSL_KEYSTORE_LOCATION=other KAFKA_SSL_TRUSTSTORE_LOCATION=other"] {
        let config = load(&[seed, SECRET, weaker]).unwrap();
        assert_eq!((&*config.ssl_keystore_location, &*config.ssl_ca_location), ("own", "ca"));
    }
}

#[test]
fn a_single_voter_runs_alone_unless_it_expects_others() {
    for voter in ["2@b:9093", "2@localhost:29093", "2@:9093"] {
        assert_eq!(cluster(&[COMBINED, &format!("KAFKA_CONTROLLER_QUORUM_VOTERS={voter}")]), "alone");
    }
    let expecting = "KAFKA_CONTROLLER_QUORUM_VOTERS=2@b:9093 KLAMM_CLUSTER_BOOTSTRAP_EXPECT=1";
    assert_eq!(cluster(&[COMBINED, expecting]), "0.0.0.0:9093 b:9093 b:9093 1");
}

#[test]
fn brokers_join_and_dedicated_controllers_are_seeds() {
    let broker = "KAFKA_PROCESS_ROLES=broker KAFKA_NODE_ID=4 KAFKA_LISTENERS=PLAINTEXT://:19092,HOST://:9092";
    let own = |advertised: &str| {
        cluster(&[COMBINED, VOTERS, broker, &format!("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://{advertised}")])
    };
    assert_eq!(own("d:19092"), "0.0.0.0:9093 d:9093 a:9093,b:9093,c:9093 0");
    assert_eq!(own("b:19092"), "0.0.0.0:20092 b:20092 a:9093,b:9093,c:9093 0", "a controller has 9093 there");
    let taken = cluster(&[
        COMBINED,
        VOTERS,
        broker,
        "KAFKA_LISTENERS=PLAINTEXT://d:9092,HOST://:9093 KAFKA_ADVERTISED_LISTENERS=",
    ]);
    assert!(taken.starts_with("d:10092 d:10092 "), "{taken}");

    let seed = load(&[COMBINED, VOTERS, "KAFKA_PROCESS_ROLES=controller KAFKA_LISTENERS=CONTROLLER://:9093"])
        .unwrap();
    assert_eq!(
        (seed.cluster_seed_only, &*seed.peer_listen, &*seed.cluster_seeds),
        (true, "0.0.0.0:9093", "")
    );
}

#[test]
fn contradictory_quorums_are_refused() {
    assert_refused(&[COMBINED, VOTERS, "KAFKA_NODE_ID=4"], "an entry for this node");
    assert_refused(&[COMBINED, VOTERS, "KAFKA_NODE_ID="], "an entry for this node");
    assert_refused(&[COMBINED, VOTERS, "KAFKA_PROCESS_ROLES=broker"], "no entry for this node");
    assert_refused(&[COMBINED, "KAFKA_CONTROLLER_QUORUM_VOTERS=a:9093,2@b:9093"], "ID@HOST:PORT");
    assert_refused(
        &[COMBINED, "KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:9093,2@b:19093"],
        "the port of its listener CONTROLLER",
    );
    assert_refused(&[COMBINED, VOTERS, "KAFKA_UNCLEAN_LEADER_ELECTION_ENABLE=true"], "waits for a majority");
}

#[test]
fn klamm_keys_override_the_quorum() {
    assert_eq!(cluster(&[COMBINED, VOTERS, "KLAMM_CLUSTER_SEEDS="]), "alone");
    assert_eq!(cluster(&[COMBINED, VOTERS, "KLAMM_CLUSTER_BROKERS=x:1,y:1"]), "y:1 y:1 x:1,y:1 2");
    assert_eq!(load(&[COMBINED, VOTERS, "KLAMM_STORE=s3://bucket/prefix"]).unwrap().cluster_seeds, "");
    assert!(cluster(&[COMBINED, VOTERS, "KLAMM_STORE_LOG=tiered+s3://bucket/prefix"]).ends_with(" 3"));
}

#[test]
fn protection_between_nodes_is_never_lost() {
    let pem = "KLAMM_SSL_CERTIFICATE_LOCATION=a KLAMM_SSL_KEY_LOCATION=b KLAMM_SSL_CA_LOCATION=c";
    let seed = "KAFKA_PROCESS_ROLES=controller KAFKA_LISTENERS=CONTROLLER://:9093";
    for (map, more, has_tls) in [
        ("CONTROLLER:SASL_PLAINTEXT,HOST:PLAINTEXT", "", false),
        ("controller:ssl,HOST:PLAINTEXT", "", true),
        ("CONTROLLER:SASL_SSL", seed, true),
        ("CONTROLLER:PLAINTEXT,HOST:SSL", "KAFKA_INTER_BROKER_LISTENER_NAME=HOST", true),
    ] {
        let map = format!("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP={map}");
        assert_refused(&[COMBINED, VOTERS, &map, more, pem], "cluster.secret");
        assert_refused(&[COMBINED, VOTERS, &map, more, pem, "KLAMM_CLUSTER_SECRET=short"], "cluster.secret");
        assert_eq!(
            load(&[COMBINED, VOTERS, &map, more, pem, SECRET]).unwrap().verifies_peer_certificates(),
            has_tls,
            "{map}"
        );
    }
}

#[test]
fn zookeeper_with_several_brokers_is_refused() {
    let zookeeper =
        "KAFKA_ZOOKEEPER_CONNECT=z:2181 KAFKA_BROKER_ID=1 KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1";
    for alone in ["", "KAFKA_BROKER_ID=0", "KAFKA_BROKER_ID=1001"] {
        assert_eq!(cluster(&[zookeeper, alone]), "alone");
    }
    for hint in ["KAFKA_BROKER_ID=2", "KAFKA_BROKER_ID=103", "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=3"] {
        assert_refused(&[zookeeper, hint], "suggests several brokers");
        assert_ne!(cluster(&[zookeeper, hint, "KLAMM_CLUSTER_SEEDS=a:9093"]), "alone");
    }
}

#[test]
fn no_entry_of_log_dirs_is_silently_dropped() {
    let folders = |parts: &[&str]| StorePlan::of(&load(parts).unwrap()).unwrap().log_folders();
    assert_eq!(folders(&["KAFKA_LOG_DIRS=/a,/b,"]), ["/a", "/b"].map(std::path::PathBuf::from));
    assert_eq!(folders(&["KAFKA_LOG_DIRS=/a,/b KLAMM_DATA=/c"]), [std::path::PathBuf::from("/c")]);
    let replicated = load(&[COMBINED, VOTERS, "KAFKA_LOG_DIRS=/a,/b,/c"]).unwrap();
    assert_eq!((replicated.data, &*replicated.cluster_data_dirs), ("/a".into(), "/b,/c"));
}

#[test]
fn bitnamis_variables_apply() {
    let node = "KAFKA_ENABLE_KRAFT=yes KAFKA_KRAFT_CLUSTER_ID=abcdefghijklmnopqrstuv KAFKA_BROKER_ID=0 \
        KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@a:9093,1@b:9093,2@c:9093 KAFKA_HEAP_OPTS=-Xmx1g \
        KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://localhost:29092 KAFKA_CFG_NUM_PARTITIONS=2 KAFKA_NUM_PARTITIONS=3";
    assert_eq!(cluster(&[node]), "0.0.0.0:9093 a:9093 a:9093,b:9093,c:9093 3");
    let config = load(&[node]).unwrap();
    assert_eq!((&*config.listen, config.num_partitions), ("PLAINTEXT://0.0.0.0:9092", 2));
    let allowed = |value: &str| {
        Container::new(None, &[("ALLOW_PLAINTEXT_LISTENER".to_owned(), value.to_owned())]).get("insecure")
    };
    assert_eq!((allowed("yes").as_deref(), allowed("no")), (Some("true"), None));
}

/// Configurations modeled on the Compose files in bug reports about Bitnami's image.
#[test]
fn unusual_compose_files_form_the_expected_cluster() {
    let check = |variables: &str, expected: &str| {
        let variables: Vec<_> =
            variables.split_whitespace().map(|variable| format!("KAFKA_CFG_{variable}")).collect();
        assert_eq!(cluster(&[&variables.join(" ")]), expected, "{variables:?}");
    };
    // One broker beside one controller, with `broker.id` only.
    check(
        "PROCESS_ROLES=broker BROKER_ID=2 CONTROLLER_QUORUM_VOTERS=1@c:9093 LISTENERS=IN://:9092 INTER_BROKER_LISTENER_NAME=IN
         ADVERTISED_LISTENERS=IN://b:9092 LISTENER_SECURITY_PROTOCOL_MAP=IN:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "0.0.0.0:9093 b:9093 c:9093 0",
    );
    // Two voters with different ports, and both `broker.id` and `node.id`.
    check(
        "PROCESS_ROLES=broker,controller BROKER_ID=2 NODE_ID=2 CONTROLLER_QUORUM_VOTERS=1@a:7001,2@b:7002
         LISTENERS=PLAINTEXT://0.0.0.0:8002,CONTROLLER://0.0.0.0:7002",
        "0.0.0.0:7002 b:7002 a:7001,b:7002 2",
    );
    // Clients on 9093, and the only voter on loopback.
    check(
        "PROCESS_ROLES=broker,controller BROKER_ID=1 CONTROLLER_QUORUM_VOTERS=1@127.0.0.1:9094
         LISTENERS=CONTROLLER://:9094,IN://:9092,OUT://:9093 LISTENER_SECURITY_PROTOCOL_MAP=IN:PLAINTEXT,OUT:PLAINTEXT",
        "alone",
    );
    // A combined node whose other voter is a dedicated controller, without advertised listeners.
    check(
        "PROCESS_ROLES=controller,broker NODE_ID=0 CONTROLLER_QUORUM_VOTERS=0@a:9093,1@c:9093 LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093",
        "0.0.0.0:9093 a:9093 a:9093,c:9093 2",
    );
    // The controller's listener has another name.
    check(
        "PROCESS_ROLES=controller,broker NODE_ID=0 CONTROLLER_QUORUM_VOTERS=0@a:7000,1@b:7000 CONTROLLER_LISTENER_NAMES=MY_QUORUM
         LISTENERS=PLAINTEXT://:9092,MY_QUORUM://a:7000 LISTENER_SECURITY_PROTOCOL_MAP=MY_QUORUM:PLAINTEXT",
        "a:7000 a:7000 a:7000,b:7000 2",
    );
}
