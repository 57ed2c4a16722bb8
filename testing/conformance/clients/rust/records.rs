//! Writing and reading.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use klamm_client::{
    Acks, Client, Codec, Compression, Delivery, Error, Fetcher, GroupMetadata, Isolation, Origin, Producer,
    ProducerOptions, Record, TopicPartition,
};
use klamm_conformance::{Read, Record as Sample};
use serde_json::json;

use crate::{Command, Response, at};

const WAIT: Duration = Duration::from_secs(60);

/// The results of produced records: the offset of each by its index, and the first error.
#[derive(Default)]
struct SendResults {
    offsets: BTreeMap<u64, i64>,
    error: Option<Error>,
}

type SharedResults = Arc<Mutex<SendResults>>;

/// A producer with a transactional id.
pub(crate) struct Transactional {
    producer: Producer,
    results: SharedResults,
}

async fn start(client: &Client, options: ProducerOptions) -> Result<(Producer, SharedResults), Error> {
    let results = SharedResults::default();
    let notes = Arc::clone(&results);
    let note = move |delivery: Delivery<'_>| {
        let mut notes = notes.lock().unwrap();
        match delivery.outcome {
            Ok(first) => {
                let offset = |after: i64| if first < 0 { -1 } else { first + after };
                notes
                    .offsets
                    .extend((0..).zip(delivery.records).map(|(after, one)| (one.line, offset(after))));
            }
            Err(error) => _ = notes.error.get_or_insert_with(|| error.clone()),
        }
    };
    Ok((Producer::start(client.clone(), options, note).await?, results))
}

async fn send(producer: &mut Producer, command: &Command) -> Result<(), Error> {
    for (line, Read { record, .. }) in (0..).zip(Read::read_all(&command.records)) {
        let Sample { key, value, headers, timestamp_ms } = record;
        let record = Record {
            offset: -1,
            timestamp_ms,
            key: key.map(Into::into),
            value: value.map(Into::into),
            headers: headers.into_iter().map(|(name, value)| (name, value.map(Into::into))).collect(),
        };
        producer.send(&command.topic, Some(command.partition), &record, Origin { input: 0, line }).await?;
    }
    producer.flush().await
}

pub(crate) async fn produce(client: &Client, command: &Command) -> Response {
    let acks = match &*command.acks {
        "0" => Acks::None,
        "1" => Acks::Leader,
        _ => Acks::All,
    };
    let codec = command.compression.parse::<Codec>().expect("a codec");
    let idempotent = command.idempotence;
    let options =
        ProducerOptions { acks, compression: Compression::of(codec), idempotent, ..Default::default() };
    let (mut producer, results) = start(client, options).await?;
    send(&mut producer, command).await?;
    producer.finish().await?;
    let results = std::mem::take(&mut *results.lock().unwrap());
    match results.error {
        Some(error) => Err(error.into()),
        None => Ok(json!({"offsets": results.offsets.values().collect::<Vec<_>>()})),
    }
}

pub(crate) async fn transact(
    client: &Client,
    producers: &mut BTreeMap<String, Transactional>,
    command: &Command,
) -> Response {
    if !producers.contains_key(&command.member) {
        let id = Some(command.transactional_id.clone());
        let (producer, results) =
            start(client, ProducerOptions { transactional_id: id, ..Default::default() }).await?;
        producers.insert(command.member.clone(), Transactional { producer, results });
    }
    let Transactional { producer, results } = producers.get_mut(&command.member).expect("it was put there");
    send(producer, command).await?;
    if let Some(error) = results.lock().unwrap().error.take() {
        return Err(error.into());
    }
    if let Some(group) = &command.group {
        let of = |partition| TopicPartition::new(&command.topic, partition);
        let offsets =
            command.offsets.iter().map(|(partition, offset, _)| (of(*partition), *offset)).collect();
        producer.send_offsets(GroupMetadata::of(group), offsets).await?;
    }
    match &*command.end {
        "commit" => producer.commit().await?,
        "abort" => producer.abort().await?,
        _ => {}
    }
    Ok(json!({}))
}

pub(crate) async fn consume(client: &Client, command: &Command) -> Response {
    let of = TopicPartition::new(&command.topic, command.partition);
    client.topic(&command.topic, false).await?;
    let start = match command.start.as_i64() {
        Some(offset) => offset,
        None => client.offsets([&of], at(&command.start), false).await?[&of],
    };
    let isolation = if command.committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
    let mut fetcher = Fetcher::new(client.apart(), isolation, BTreeMap::from([(of, start)]));
    let (mut read, until) = (Vec::new(), Instant::now() + WAIT);
    while read.len() < command.count && Instant::now() < until {
        for fetched in fetcher.poll().await? {
            read.extend(fetched.records.into_iter().map(|record| {
                Read {
                    offset: record.offset,
                    record: Sample {
                        key: record.key.map(Into::into),
                        value: record.value.map(Into::into),
                        headers: record
                            .headers
                            .into_iter()
                            .map(|(name, value)| (name, value.map(Into::into)))
                            .collect(),
                        timestamp_ms: record.timestamp_ms,
                    },
                }
            }));
        }
    }
    read.truncate(command.count);
    Read::write_all(&command.records, &read);
    Ok(json!({"count": read.len()}))
}

/// How long a record takes to a reader that waits for it.
pub(crate) async fn wake(client: &Client, command: &Command) -> Response {
    let of = TopicPartition::new(&command.topic, 0);
    client.topic(&command.topic, true).await?;
    let mut fetcher = Fetcher::new(client.apart(), Isolation::default(), BTreeMap::from([(of.clone(), 0)]));
    let sender = client.clone();
    let sent = tokio::spawn(async move {
        tokio::time::sleep(Duration::from_millis(1500)).await;
        let began = Instant::now();
        sender.append(&of, &[Record::new("wake up")], Compression::default()).await.map(|_| began)
    });
    while fetcher.poll().await?.iter().all(|fetched| fetched.records.is_empty()) {}
    let woken = Instant::now();
    let began = sent.await.expect("it was sent")?;
    Ok(json!({"ms": (woken - began).as_millis() as u64}))
}
