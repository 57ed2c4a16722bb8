//! `klamm top`: shows the current throughput of each topic, the lag of each group, and the busiest clients.

use std::{collections::BTreeMap, time::Duration};

use clap::Args;
use klamm_api::access::{AccessClient, ConnectionQuery, Error, Failure};
use klamm_client::{Client, GroupOffset, GroupType, TopicPartition};
use serde_json::json;
use tokio::time::sleep;

use super::{
    CliError, ConnectionArgs, client,
    listing::{OutputTable, print},
    signals::Signals,
};

/// The arguments of `klamm top`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm top
  klamm top --every 1 --rows 30
  klamm top --once                one sample of two seconds, for a script")]
pub(crate) struct TopArgs {
    /// The refresh interval, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..))]
    every: u64,
    /// How many topics, groups and clients to show
    #[arg(long, default_value_t = 15)]
    rows: usize,
    /// Print one sample and exit
    #[arg(long)]
    once: bool,
}

/// The escape sequence that clears the terminal and moves the cursor to the top.
const CLEAR_SCREEN: &str = "\x1b[2J\x1b[H";

/// The end offsets and the groups' progress at one point in time.
struct OffsetsSample {
    at: Duration,
    ends: BTreeMap<TopicPartition, i64>,
    /// For each group, the sum of its committed offsets and its total lag.
    groups: BTreeMap<String, (i64, i64)>,
    brokers: usize,
}

/// Runs `klamm top`.
pub(super) async fn run(args: &TopArgs, remote: &ConnectionArgs) -> Result<(), CliError> {
    let client = remote.client().await?;
    let access = AccessClient::of(&client);
    let mut signals = Signals::new()?;
    let sampling = async {
        let mut previous = OffsetsSample::take(&client).await?;
        loop {
            sleep(Duration::from_secs(args.every)).await;
            let now = OffsetsSample::take(&client).await?;
            let text = now.text(&previous, args.rows) + &clients_text(&access, args.rows).await;
            if args.once {
                return print(&text);
            }
            print(&format!("{CLEAR_SCREEN}{text}\nCtrl-C ends it.\n"))?;
            previous = now;
        }
    };
    tokio::select! { biased;
        _ = signals.next() => Ok(()),
        done = sampling => done,
    }
}

/// Returns the table of the busiest clients. It is empty for brokers that do not list them.
async fn clients_text(access: &AccessClient, rows: usize) -> String {
    match access
        .connections(&ConnectionQuery { by_client: true, limit: rows, ..ConnectionQuery::default() })
        .await
    {
        Ok(list) => {
            let missing: String =
                list.missing_brokers.iter().map(|reason| format!("without {reason}\n")).collect();
            format!("\n{}{missing}", client::table(&list.rows, true).table())
        }
        Err(Error::NotServed | Error::Refused(Failure::Invalid(_))) => String::new(),
        Err(error) => format!("\ncan't list the clients: {error}\n"),
    }
}

impl OffsetsSample {
    async fn take(client: &Client) -> Result<Self, CliError> {
        let mut topics = client.topics().await?;
        topics.retain(|topic| !topic.internal);
        let metadata = client.known();
        let partitions = topics.iter().flat_map(|topic| {
            // Skip partitions without a leader, whose end offset is not available.
            let led = topic.partitions.iter().filter(|one| metadata.brokers.contains_key(&one.leader));
            led.map(|one| TopicPartition::new(&topic.name, one.index))
        });
        let partitions: Vec<_> = partitions.collect();
        let logs = client.log_ranges(&partitions, false).await?;
        let mut groups = BTreeMap::new();
        for group in client.groups().await? {
            // The group may have been deleted since it was listed, so errors skip it.
            if group.group_type() == Some(GroupType::Share) {
                let Ok(offsets) = client.share_offsets(&group.id).await else { continue };
                let starts: i64 = offsets.iter().map(|one| one.start).sum();
                let lag: i64 = offsets.iter().filter_map(|one| one.lag).sum();
                groups.insert(group.id, (starts, lag));
                continue;
            }
            let Ok(committed) = client.group_positions(&group.id).await else { continue };
            let behind =
                committed.iter().filter_map(|(of, offset)| Some(GroupOffset::lag_in(*offset, logs.get(of)?)));
            groups.insert(group.id, (committed.values().map(|offset| *offset.max(&0)).sum(), behind.sum()));
        }
        let (at, ends) =
            (client.env().clock.monotonic(), logs.into_iter().map(|(of, log)| (of, log.end)).collect());
        Ok(Self { at, ends, groups, brokers: metadata.brokers.len() })
    }

    /// Formats the changes since the previous sample: the busiest topics, and the groups with the largest lag.
    fn text(&self, previous: &Self, rows: usize) -> String {
        let seconds = (self.at - previous.at).as_secs_f64().max(0.001);
        let rate = |records: i64| (records.max(0) as f64 / seconds).round() as i64;
        let mut topics = BTreeMap::<&str, (i64, i64)>::new();
        for (of, end) in &self.ends {
            let topic = topics.entry(&of.topic).or_default();
            topic.0 += rate(end - previous.ends.get(of).copied().unwrap_or(*end));
            topic.1 += 1;
        }
        let total_rate: i64 = topics.values().map(|(rate, _)| rate).sum();
        let mut topics: Vec<_> = topics.into_iter().collect();
        topics.sort_by_key(|(_, (rate, _))| -rate);
        let mut listing = OutputTable::new(&["topic", "partitions", "records/s"]);
        for (name, (rate, partitions)) in topics.iter().take(rows) {
            listing.push(vec![json!(name), json!(partitions), json!(rate)]);
        }
        let mut groups: Vec<_> = self.groups.iter().collect();
        groups.sort_by_key(|(_, (_, lag))| -lag);
        let mut group_listing = OutputTable::new(&["group", "lag", "committed/s"]);
        for (name, (committed, lag)) in groups.into_iter().take(rows) {
            let before = previous.groups.get(name).map_or(*committed, |(before, _)| *before);
            group_listing.push(vec![json!(name), json!(lag), json!(rate(committed - before))]);
        }
        let head = format!("brokers {}   topics {}   records/s {total_rate}", self.brokers, topics.len());
        let mut text = format!("{head}\n\n{}", listing.table());
        if !group_listing.is_empty() {
            text.push_str(&format!("\n{}", group_listing.table()));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_the_busiest_topics_first() {
        let sample = |seconds, ends: [i64; 3], committed| OffsetsSample {
            at: Duration::from_secs(seconds),
            ends: [("a", 0), ("b", 0), ("b", 1)]
                .map(|(topic, partition)| TopicPartition::new(topic, partition))
                .into_iter()
                .zip(ends)
                .collect(),
            groups: BTreeMap::from([("g".to_owned(), (committed, 5))]),
            brokers: 1,
        };
        let text = sample(4, [10, 30, 40], 8).text(&sample(2, [0, 0, 0], 0), 10);
        assert_eq!(
            text,
            "brokers 1   topics 2   records/s 40\n\n\
             TOPIC  PARTITIONS  RECORDS/S\nb               2         35\na               1          5\n\n\
             GROUP  LAG  COMMITTED/S\ng        5            4\n"
        );
    }
}
