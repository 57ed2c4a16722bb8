//! The controller of a large cluster, without stores and sockets. The cluster machine, its codecs, the balancer and the Metadata handler are
//! the broker's own. The brokers are simulated: they report at once, and serve what they are given.

mod simulated;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use klamm_cluster::Cluster;
use klamm_machine::Machine as _;
use klamm_protocol::{MetadataRequest, metadata::MetadataRequestTopic};

pub use self::simulated::Controller;
use crate::{node, request};

/// The version of the Metadata requests.
pub const METADATA_VERSION: i16 = 12;

/// The size of a cluster.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Size {
    /// How many brokers there are
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(2..=10_000))]
    pub brokers: u32,
    /// How many shards with partitions each broker has
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub shards_per_broker: u32,
    /// How many topics there are
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub topics: u32,
    /// How many partitions each topic has
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(i32).range(1..=100_000))]
    pub partitions: i32,
    /// Each shard has three replicas, as on the brokers' own disks
    #[arg(long)]
    pub replicated: bool,
}

/// The cost of one step.
#[derive(Debug, Clone)]
pub struct Step {
    /// The name of the step.
    pub name: &'static str,
    /// The time that it took.
    pub took: Duration,
    /// The resident memory of this process after it, in bytes.
    pub resident_bytes: u64,
    /// The result of the step.
    pub result: String,
}

impl Step {
    fn since(began: Instant, name: &'static str, result: String) -> Self {
        Self { name, took: began.elapsed(), resident_bytes: klamm_env::process().resident_bytes, result }
    }
}

/// Builds a cluster, takes it through all steps, and reports each.
///
/// # Panics
/// If the cluster refuses a command, or its snapshot restores another state.
pub async fn run(size: Size, mut report: impl FnMut(Step)) -> Controller {
    let began = Instant::now();
    let mut controller = Controller::new(size);
    report(Step::since(
        began,
        "register the brokers",
        format!("{} shards", controller.published().shards().count()),
    ));

    let (began, before) = (Instant::now(), controller.journal_bytes());
    (0..size.topics).for_each(|number| controller.create_topic(number));
    let partitions: usize = controller.published().topics().map(|topic| topic.partitions.len()).sum();
    let journal_bytes = controller.journal_bytes() - before;
    report(Step::since(
        began,
        "create the topics",
        format!("{partitions} partitions, {journal_bytes} bytes of records"),
    ));

    snapshot_and_restore(controller.published(), &mut report);

    let began = Instant::now();
    let moves = controller.heartbeat_round();
    report(Step::since(began, "a heartbeat of each broker, and a look", format!("{moves} shards moved")));

    let (began, rounds) = (Instant::now(), 1000);
    let moves: usize = (0..rounds).map(|_| controller.heartbeat_round()).sum();
    report(Step::since(
        began,
        "such rounds with one busy broker",
        format!("{rounds} rounds, {moves} shards moved"),
    ));

    let began = Instant::now();
    let moves = controller.fence_last();
    report(Step::since(began, "fence a broker", format!("{moves} shards moved")));

    let began = Instant::now();
    let moves = controller.add_broker();
    report(Step::since(began, "add a broker", format!("{moves} shards moved")));

    let mut session = node::observer(Arc::new(controller.published().clone())).session();
    let one = MetadataRequestTopic { name: Some(simulated::topic_name(0).into()), ..Default::default() };
    for (name, topics) in [("Metadata of one topic", Some(vec![one])), ("Metadata of all topics", None)] {
        let asked = MetadataRequest { topics, ..Default::default() };
        let frame = request::body(request::frame(METADATA_VERSION, 1, &asked));
        let began = Instant::now();
        let response = node::call(&mut session, frame).await;
        let bytes: usize = response.iter().map(|piece| piece.len()).sum();
        report(Step::since(began, name, format!("{bytes} bytes")));
    }
    controller
}

fn snapshot_and_restore(cluster: &Cluster, report: &mut impl FnMut(Step)) {
    let began = Instant::now();
    let pairs = cluster.snapshot();
    let bytes: usize = pairs.iter().map(|(key, value)| key.len() + value.len()).sum();
    report(Step::since(began, "take a snapshot", format!("{bytes} bytes")));

    let (began, count, mut restored) = (Instant::now(), pairs.len(), Cluster::default());
    for (key, value) in pairs {
        restored.restore(key, value).expect("a snapshot can be read");
    }
    report(Step::since(began, "restore it", format!("{count} pairs")));
    assert!(restored == *cluster, "a snapshot has the whole state");
}
