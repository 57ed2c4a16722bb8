//! The usual Docker Compose environments of apache/kafka, cp-kafka and Bitnami, run as processes on loopback.

use std::{fs, process::Command};

use klamm_testing::{Process, Signal, TempDir, eventually, free_address, servers::free_port};

use super::{LIMIT, klamm, run};

/// Returns the command for a node with these whitespace-separated variables. The value `@` stands for its data directory.
fn node(folder: &TempDir, name: &str, variables: &str) -> Command {
    let mut node = klamm();
    node.envs([("KLAMM_KAFKA_ENV", "true"), ("KLAMM_HTTP", ""), ("KLAMM_LOG", "error")]);
    for (variable, value) in variables.split_whitespace().filter_map(|pair| pair.split_once('=')) {
        match value {
            "@" => node.env(variable, folder.file(name)),
            _ => node.env(variable, value),
        };
    }
    node
}

/// Converts a node's command, so that Kafka's settings come from a `--config` file instead of variables.
fn from_file(folder: &TempDir, in_container: &Command) -> Command {
    let lines = in_container.get_envs().filter_map(|(name, value)| {
        let key = name.to_str()?.strip_prefix("KAFKA_")?.to_ascii_lowercase().replace('_', ".");
        Some(format!("{key}={}\n", value?.to_str()?))
    });
    fs::write(folder.file("server.properties"), lines.collect::<String>()).unwrap();
    let mut node = node(folder, "", "KLAMM_KAFKA_ENV=false");
    node.args(["serve", "--config"]).arg(folder.file("server.properties"));
    node
}

fn spawn(mut node: Command) -> Process {
    Process::spawn(&mut node).unwrap()
}

fn run_tool(address: &str, line: &str, input: &str) -> Result<String, String> {
    let (out, err, succeeded) = run(klamm().args(line.split(' ')).args(["-b", address]), input.as_bytes());
    if succeeded { Ok(out) } else { Err(err) }
}

/// Asserts that every broker's metadata lists these ids, and that a record produced through the first broker can be read through each.
fn assert_one_cluster(brokers: &mut [Process], ids: &[i64]) {
    let addresses: Vec<_> = brokers.iter_mut().map(|broker| broker.ready(LIMIT).unwrap()).collect();
    for address in &addresses {
        eventually(|| {
            let listed: serde_json::Value =
                serde_json::from_str(&run_tool(address, "cluster brokers -o json", "")?).unwrap();
            let found: Vec<_> =
                listed.as_array().unwrap().iter().filter_map(|row| row["broker"].as_i64()).collect();
            if found == ids { Ok(()) } else { Err(listed.to_string()) }
        });
    }
    run_tool(&addresses[0], "produce greetings", "hello\n").unwrap();
    for address in &addresses {
        assert_eq!(run_tool(address, "consume greetings --from-beginning -e", "").unwrap(), "hello\n");
    }
}

#[test]
fn three_combined_nodes_are_one_cluster() {
    let (folder, ids, peers) = (TempDir::new(), [0, 1001, 2_000_000_000], [(); 3].map(|()| free_address()));
    let voters = [0, 1, 2].map(|index| format!("{}@{}", ids[index], peers[index])).join(",");
    let mut brokers = [0, 1, 2].map(|index| {
        let (id, peer, inner, outer) = (ids[index], &peers[index], free_address(), free_address());
        let variables = format!(
            "KAFKA_NODE_ID={id} KAFKA_PROCESS_ROLES=broker,controller KAFKA_CONTROLLER_QUORUM_VOTERS={voters}
             KAFKA_LISTENERS=PLAINTEXT://{inner},CONTROLLER://{peer},OUTSIDE://{outer} KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER
             KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://{inner},OUTSIDE://{outer} KAFKA_INTER_BROKER_LISTENER_NAME=PLAINTEXT
             KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,OUTSIDE:PLAINTEXT
             CLUSTER_ID=abcdefghijklmnopqrstuv KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1 KAFKA_LOG_DIRS=@"
        );
        let start = node(&folder, &id.to_string(), &variables);
        spawn(if index == 1 { from_file(&folder, &start) } else { start })
    });
    assert_one_cluster(&mut brokers, &ids);
}

#[test]
fn brokers_find_each_other_through_dedicated_controllers() {
    let (folder, peers) = (TempDir::new(), [free_address(), free_address()]);
    let shared = format!(
        "KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@{},1@{} KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER KAFKA_CFG_LOG_DIRS=@
         KAFKA_KRAFT_CLUSTER_ID=abcdefghijklmnopqrstuv KAFKA_ENABLE_KRAFT=yes ALLOW_PLAINTEXT_LISTENER=yes",
        peers[0], peers[1]
    );
    let start = |id: usize, role: &str, listener: String| {
        let own =
            format!("KAFKA_CFG_NODE_ID={id} KAFKA_CFG_PROCESS_ROLES={role} KAFKA_CFG_LISTENERS={listener}");
        node(&folder, &id.to_string(), &format!("{shared} {own}"))
    };
    let controller = |id: usize| spawn(start(id, "controller", format!("CONTROLLER://{}", peers[id])));
    let broker = |id: usize| start(id, "broker", format!("PLAINTEXT://{}", free_address()));
    let mut brokers = [101, 102, 103].map(|id| spawn(broker(id)));
    let mut controllers = [0, 1].map(controller);
    assert_one_cluster(&mut brokers, &[101, 102, 103]);

    // The controllers remember the cluster, so a new broker does not bootstrap a second one while the first is down.
    drop(brokers);
    for controller in &mut controllers {
        controller.signal(Signal::TERM).unwrap();
        assert!(controller.wait(LIMIT).unwrap().success());
    }
    let mut controllers = [0, 1].map(controller);
    for controller in &mut controllers {
        controller.ready(LIMIT).unwrap();
    }
    let mut late = broker(104);
    late.env("KLAMM_LOG", "warn").stderr(fs::File::create(folder.file("log")).unwrap());
    let mut late = spawn(late);
    eventually(|| match fs::read_to_string(folder.file("log")).unwrap() {
        log if log.contains("the brokers that they know of answer") => Ok(()),
        log => Err(log),
    });
    assert!(late.started().is_none());
}

#[test]
fn a_single_brokers_data_cannot_join_a_cluster() {
    let (folder, own, peer) = (TempDir::new(), free_address(), free_address());
    let single = format!(
        "KAFKA_NODE_ID=1 KAFKA_BROKER_ID=1 KAFKA_PROCESS_ROLES=broker,controller KAFKA_CONTROLLER_QUORUM_VOTERS=1@{peer}
         KAFKA_LISTENERS=PLAINTEXT://{own},CONTROLLER://{peer} KAFKA_LOG_DIRS=@ KAFKA_MESSAGE_MAX_BYTES=200000000"
    );
    assert_one_cluster(&mut [spawn(node(&folder, "data", &single))], &[1]);

    let several = format!("{single} KAFKA_CONTROLLER_QUORUM_VOTERS=1@{peer},2@{}", free_address());
    let (_, err, succeeded) = run(&mut node(&folder, "data", &several), b"");
    assert!(
        !succeeded
            && err.contains("has the topics of a single broker")
            && err.contains("KLAMM_CLUSTER_SEEDS="),
        "{err}"
    );

    let mut alone = spawn(node(&folder, "data", &format!("{several} KLAMM_CLUSTER_SEEDS=")));
    assert_eq!(
        run_tool(&alone.ready(LIMIT).unwrap(), "consume greetings --from-beginning -e", "").unwrap(),
        "hello\n"
    );
}

#[test]
fn confluents_environment_needs_no_listeners_and_uses_all_directories() {
    let (folder, port) = (TempDir::new(), free_port());
    let variables = format!(
        "KAFKA_BROKER_ID=1 KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181 KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://127.0.0.1:{port}
         KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1 KAFKA_JMX_PORT=9101 KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE=false KLAMM_INSECURE=true"
    );
    let mut start = node(&folder, "", &variables);
    start.env("KAFKA_LOG_DIRS", format!("{},{}", folder.file("one").display(), folder.file("two").display()));
    let mut broker = spawn(start);
    broker.ready(LIMIT).unwrap();
    run_tool(&format!("127.0.0.1:{port}"), "produce greetings", "hello\n").unwrap();
    for name in ["one", "two"] {
        let mut names = fs::read_dir(folder.file(name)).unwrap().map(|entry| entry.unwrap().file_name());
        assert!(names.any(|name| name.to_string_lossy().starts_with("shard-")), "{name}");
    }
}

#[test]
fn config_check_counts_the_classes_and_fails_on_a_blocking_one() {
    let folder = TempDir::new();
    let file = folder.file("server.properties");
    fs::write(
        &file,
        "node.id=1\ncontroller.quorum.voters=1@a:9093,2@b:9093\nnum.io.threads=8\nlog.cleaner.enable=false",
    )
    .unwrap();
    let (out, err, succeeded) = run(klamm().args(["config", "check"]).arg(&file), b"");
    assert!(!succeeded && err.contains("4 settings: 2 applied, 1 harmless, 1 blocking"), "{err}");
    assert!(
        out.contains("\"cluster.seeds\" = \"a:9093,b:9093\"")
            && out.contains("unsupported.log.cleaner.enable"),
        "{out}"
    );
}
