//! The cost of a message by interface: `doors` starts an embedded broker, and writes and reads 1 KiB records in memory, without a network,
//! through a socket of this machine, and by gRPC, one at a time and in batches.
#![allow(clippy::disallowed_methods, reason = "a tool beside the broker: it measures time")]

use std::{
    error::Error,
    net::TcpListener,
    time::{Duration, Instant},
};

use http::uri::PathAndQuery;
use klamm_bench::cpu::Cpu;
use klamm_grpc::v1;
use klamm_node::{
    Env,
    client::{Client, Compression, Isolation, Options, Record, TopicPartition},
    embedded::{BrokerConfig, MessageBroker},
};
use tonic::{client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

const RECORD_BYTES: usize = 1024;

type Done = Result<(), Box<dyn Error>>;

/// A way in.
enum Door {
    Kafka(Client),
    Grpc(Grpc<Channel>),
}

/// Where records go, how many at a time, and how often.
struct Task {
    topic: String,
    batch: usize,
    calls: usize,
}

#[tokio::main]
async fn main() -> Done {
    // Free now, and most likely still in a moment.
    let grpc = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let settings = [("grpc".to_owned(), grpc.to_string())].into();
    let broker = MessageBroker::new(BrokerConfig { settings, ..BrokerConfig::default() });
    broker.start().await?;
    let bootstrap = vec![broker.address().await?];
    let outside = Client::new(Env::os(), Options { bootstrap, ..Options::default() });
    let channel = Channel::from_shared(format!("http://{grpc}"))?.connect().await?;
    let mut doors = [
        ("in process", Door::Kafka(broker.client().await?)),
        ("loopback", Door::Kafka(outside)),
        ("grpc", Door::Grpc(Grpc::new(channel))),
    ];
    println!(
        "{:10} {:7} {:>5} {:>12} {:>8} {:>8} {:>10}",
        "door", "", "batch", "records/s", "p50 us", "p99 us", "CPU s/GB"
    );
    for round in 0..2 {
        for (name, door) in &mut doors {
            for (batch, calls) in [(1, 20_000), (100, 2_000)] {
                let task =
                    Task { topic: format!("{}-{batch}-{round}", name.replace(' ', "-")), batch, calls };
                broker.create_topic(&task.topic, 1, 1).await?;
                for what in ["write", "read"] {
                    let (began, before) = (Instant::now(), Cpu::own());
                    let mut times = match what {
                        "write" => door.write(&task).await?,
                        _ => door.read(&task).await?,
                    };
                    // The first round warms up.
                    if round > 0 {
                        let (seconds, total) = (began.elapsed().as_secs_f64(), task.batch * task.calls);
                        let cpu = (Cpu::own().all_s() - before.all_s()) / (total * RECORD_BYTES) as f64 * 1e9;
                        times.sort_unstable();
                        let at = |part: f64| times[(times.len() as f64 * part) as usize].as_micros();
                        let (rate, p50, p99) = (total as f64 / seconds, at(0.5), at(0.99));
                        println!("{name:10} {what:7} {batch:5} {rate:12.0} {p50:8} {p99:8} {cpu:10.2}");
                    }
                }
            }
        }
    }
    broker.stop().await;
    Ok(())
}

impl Door {
    /// Gives the time of each call.
    async fn write(&mut self, task: &Task) -> Result<Vec<Duration>, Box<dyn Error>> {
        let mut times = Vec::with_capacity(task.calls);
        let value = vec![b'x'; RECORD_BYTES];
        match self {
            Self::Kafka(client) => {
                let of = TopicPartition::new(&task.topic, 0);
                let records = vec![Record::new(value); task.batch];
                for _ in 0..task.calls {
                    let began = Instant::now();
                    client.append(&of, &records, Compression::default()).await?;
                    times.push(began.elapsed());
                }
            }
            Self::Grpc(grpc) => {
                let message = v1::Message { partition: Some(0), value: Some(value), ..Default::default() };
                let request =
                    v1::PublishRequest { topic: task.topic.clone(), messages: vec![message; task.batch] };
                for _ in 0..task.calls {
                    let began = Instant::now();
                    grpc.ready().await?;
                    let codec = ProstCodec::<_, v1::PublishResponse>::default();
                    grpc.unary(tonic::Request::new(request.clone()), path("Publish"), codec).await?;
                    times.push(began.elapsed());
                }
            }
        }
        Ok(times)
    }

    /// Gives the time to each answer.
    async fn read(&mut self, task: &Task) -> Result<Vec<Duration>, Box<dyn Error>> {
        let (total, mut seen, mut times) = (task.batch * task.calls, 0, Vec::new());
        let mut before = Instant::now();
        let mut answered = || {
            times.push(before.elapsed());
            before = Instant::now();
        };
        match self {
            Self::Kafka(client) => {
                let of = TopicPartition::new(&task.topic, 0);
                while seen < total {
                    seen = client.read(&of, seen as i64, Isolation::ReadCommitted).await?.next as usize;
                    answered();
                }
            }
            Self::Grpc(grpc) => {
                let start = Some(v1::consume_request::Start::Earliest(true));
                let asked =
                    v1::ConsumeRequest { topics: vec![task.topic.clone()], start, ..Default::default() };
                grpc.ready().await?;
                let codec = ProstCodec::<_, v1::ConsumeResponse>::default();
                let told = grpc.server_streaming(tonic::Request::new(asked), path("Consume"), codec).await?;
                let mut stream = told.into_inner();
                while seen < total {
                    seen += stream.message().await?.ok_or("the stream ended")?.messages.len();
                    answered();
                }
            }
        }
        Ok(times)
    }
}

fn path(call: &str) -> PathAndQuery {
    format!("/klamm.v1.BrokerService/{call}").parse().expect("a path")
}
