//! The reasons why some Kafka keys have no effect. `security.rs` handles security keys, and `blocking.rs` the values that are not harmless.
//!
//! Invariant: each Kafka broker key that Klamm lacks has a reason here. A test compares the table with `keys.txt`.

/// Key prefixes, and the reason why those keys have no effect. The first match wins.
pub(super) const IGNORE_REASONS_BY_PREFIX: &[(&[&str], &str)] = &[
    (&["process.roles"], "each broker can be the controller"),
    (
        &["controller.quorum."],
        "brokers form a cluster by cluster.brokers or by a shared store: docs/operate/clusters.md",
    ),
    (
        &["controller.quota.", "quota.window.", "replication.quota.", "alter.log.dirs.replication.quota."],
        "the windows of quotas and throttles are fixed",
    ),
    (&["controller."], "each broker can be the controller"),
    (&["metadata.", "internal.metadata."], "metadata is kept in a journal, which trims itself"),
    (&["zookeeper.", "broker.id.generation.", "reserved.broker."], "there is no ZooKeeper"),
    (&["cluster.id", "kraft.cluster.id"], "a cluster of Klamm's makes its own id, and needs no formatting"),
    (
        &[
            "enable.kraft",
            "initial.controllers",
            "skip.kraft.",
            "client.listener.name",
            "mounted.conf.",
            "volume.dir",
        ],
        "it is for the scripts of Bitnami's image",
    ),
    (
        &["heap.opts", "jvm.", "opts", "jmx.", "gc.log.", "log4j.", "tools.log4j."],
        "there is no JVM; klamm.log sets what is logged, and /metrics has the metrics",
    ),
    (
        &["advertised.host.name", "advertised.port", "host.name"],
        "Kafka has ignored it since 3.0; use listeners and advertised.listeners",
    ),
    (
        &["log.message.format.", "log.message.downconversion."],
        "records have format 2, and are never converted",
    ),
    (
        &[
            "num.network.threads",
            "num.io.threads",
            "num.replica",
            "num.recovery.threads",
            "background.threads",
        ],
        "Klamm uses all processors",
    ),
    (&["queued.max"], "klamm.memory.bytes bounds the requests in memory"),
    (&["socket.send.buffer", "socket.receive.buffer"], "the system sizes its buffers"),
    (&["socket.listen.backlog."], "the backlog of a listener is fixed"),
    (
        &["max.connection.creation.rate", "max.connections.per.ip.overrides"],
        "only max.connections and max.connections.per.ip limit connections",
    ),
    (&["early.start.listeners"], "all listeners serve as soon as the broker is ready"),
    (
        &[
            "broker.heartbeat.",
            "broker.session.",
            "initial.broker.registration.",
            "request.timeout.ms",
            "server.max.startup.",
            "socket.connection.setup.",
        ],
        "the timeouts between brokers follow klamm.fencing.timeout.ms: docs/operate/clusters.md",
    ),
    (&["controlled.shutdown."], "a broker that shuts down always hands its shards over"),
    (&["inter.broker."], "brokers have a port of their own: peer.listen"),
    (
        &["replica.", "follower.fetch."],
        "replicas are kept by Raft or by a shared store: docs/operate/clusters.md",
    ),
    (&["unclean.leader.election"], "only a broker that has all records can lead"),
    (&["leader.imbalance."], "klamm.balance.interval.ms sets the pace of balancing"),
    (
        &["cordoned.log.dirs"],
        "a directory can't be cordoned; `klamm cluster drain` takes the partitions off a broker",
    ),
    (&["log.dir.failure."], "the failure of a disk has no timeout"),
    (&["log.flush."], "each response to acks=all waits for a sync"),
    (
        &["log.segment.", "log.roll.", "log.index.", "log.preallocate"],
        "partitions share files, whose size is klamm.journal.file.bytes",
    ),
    (&["log.initial.task.delay."], "retention and compaction follow their own intervals"),
    (&["log.cleaner.enable"], "topics with cleanup.policy=compact are always compacted"),
    (
        &["log.cleaner.threads", "log.cleaner.io."],
        "only log.cleaner.backoff.ms and log.cleaner.dedupe.buffer.size limit compaction",
    ),
    (
        &["log.remote.copy.lag."],
        "partitions share segments, which the storage class tiered copies once they are complete",
    ),
    (&["remote."], "the storage class tiered is built in and needs no plugin: docs/operate/stores.md"),
    (
        &["delete.records.purgatory.", "fetch.purgatory.", "producer.purgatory."],
        "requests that wait need no purging",
    ),
    (&["max.request.partition.size.limit"], "the largest page of DescribeTopicPartitions is fixed"),
    (
        &["group.coordinator.", "offsets.commit.", "offsets.load."],
        "coordinators write to the journals of their shards, and have no buffers, timeouts or threads to tune",
    ),
    (
        &["group.consumer.assignor.offload.", "group.consumer.regex."],
        "the coordinator chooses when it assigns partitions and matches patterns: docs/use/groups.md",
    ),
    (
        &["group.share.assign", "group.share.min.assignment.", "group.share.max.assignment."],
        "each member of a share group gets its partitions with its next heartbeat, by a fixed rule",
    ),
    (
        &["share.", "group.share.initialize.", "group.share.persister.", "group.share.dlq."],
        "the state of share groups is kept with that of other groups: docs/use/share-groups.md",
    ),
    (
        &["errors.deadletterqueue.auto.create."],
        "a dead-letter topic has to be created first: docs/use/share-groups.md",
    ),
    (
        &["group.streams.assignor.offload."],
        "the coordinator assigns tasks itself, and has no background threads for that",
    ),
    (
        &["group.streams.num.warmup.", "group.streams.max.warmup."],
        "the sticky assignor assigns no warm-up tasks",
    ),
    (
        &["group.streams.topology.description."],
        "Klamm can't load Java classes, and stores no topology descriptions (KIP-1331)",
    ),
    (&["offsets.topic."], "offsets are kept with the metadata of groups"),
    (&["transaction.state.log."], "transactions are kept with the metadata of groups"),
    (&["transaction.abort.timed.out."], "open transactions are checked every second"),
    (
        &["transaction.remove.expired."],
        "ids are checked every transactional.id.expiration.ms, and at least every ten minutes",
    ),
    (&["transaction.partition.verification."], "the partitions of a transaction are always verified"),
    (&["transaction.two.phase."], "two-phase commits (KIP-939) are not served"),
    (&["add.partitions.to.txn.", "producer.id.expiration.check."], "this interval is fixed"),
    (
        &["metric.reporters", "metrics.", "kafka.metrics."],
        "metrics are served at /metrics: docs/operate/monitoring.md",
    ),
    (&["telemetry.max.bytes"], "a push of client metrics may have 1 MiB"),
    (&["client.quota.callback.", "config.providers"], "Klamm can't load Java classes"),
    (&["unstable."], "unstable APIs and features are not served"),
    (&["confluent."], "it is Confluent's own"),
];
