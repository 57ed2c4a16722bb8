//! `klamm consume`: writes records to standard output. It reads given partitions, or reads as a member of a group or a share group.

mod bounds;
mod frame_hint;
mod group;
mod local_filter;
mod printer;
mod share;

use std::{num::NonZeroUsize, time::Duration};

use clap::{Args, ValueEnum};
use klamm_client::{Client, Fetcher, Filter, Isolation};
use klamm_registry_client::{Decoder, RegistryClient};
use tokio::time::timeout;

use self::{bounds::FixedEnds, frame_hint::FrameHint, local_filter::LocalFilter, printer::Printer};
use super::{
    CliError, ConnectionArgs,
    escape::Delimiter,
    format::Format,
    range::{BoundsArgs, StartPosition},
    registry::{RecordPartsArg, RegistryArgs},
    say::plural,
    signals::Signals,
};

/// The arguments of `klamm consume`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm consume orders -e                           everything, then exit
  klamm consume orders -o end                       only new records
  klamm consume orders -o -10 -e                    the last 10 of each partition
  klamm consume orders -p 0 -o 1000 -c 5            five records from an offset
  klamm consume orders -o s@1790000000000 -e        from a timestamp (milliseconds; or s@2026-11-21T10:00)
  klamm consume orders --since 2h --until 10min     by the age of the records
  klamm consume orders -f '%t[%p]@%o %T %k=%s\\n'    a format; see below
  klamm consume orders --json | jq .value
  klamm consume orders --where \"header.region = 'eu'\"  only matching records; see docs/use/filters.md
  klamm consume orders --where 'value.price > 0'    by a field of JSON, Avro or Protobuf
  klamm consume orders --group billing              join a consumer group and commit offsets
  klamm consume orders -g audit --group-protocol consumer    the broker assigns the partitions (KIP-848)
  klamm consume orders -g mail --instance-id host-1          as a static member
  klamm consume orders --share-group workers        as a queue: each record goes to one member
  klamm consume orders -e --decode                  Avro, Protobuf or JSON Schema as JSON, by the registry

Format tokens: %t topic, %p partition, %o offset, %k key, %K its length, %s value, %S its length (-1 for null),
%R the length as 4 bytes, big-endian, %T timestamp in ms, %h headers, %% percent; \\n \\r \\t \\xNN.")]
pub(crate) struct ConsumeArgs {
    /// The topic; also -t or --topic
    topic: String,
    /// The partition [default: all]
    #[arg(short, long, conflicts_with = "group")]
    partition: Option<i32>,
    /// Where to start: beginning, end, stored (in a group), OFFSET, -N (the last N), s@TIME [default: beginning; in a group stored]
    #[arg(short, long = "offset", value_name = "OFFSET", allow_hyphen_values = true)]
    offset: Option<StartPosition>,
    /// The same as -o beginning; in a group, for partitions without a committed offset
    #[arg(long, conflicts_with = "offset")]
    from_beginning: bool,
    #[command(flatten)]
    bounds: BoundsArgs,
    /// Only records that match this condition, such as "header.region = 'eu' and value.total > 100"
    #[arg(short = 'w', long = "where", value_name = "CONDITION")]
    filter: Option<Filter>,
    /// Exit at the end that the topic has now
    #[arg(short, long)]
    exit_eof: bool,
    /// Exit after this many records
    #[arg(short, long, visible_alias = "max-messages", value_name = "COUNT")]
    count: Option<u64>,
    /// The output format of a record
    #[arg(short, long, conflicts_with = "json")]
    format: Option<String>,
    /// A JSON object for each record
    #[arg(short = 'J', long)]
    json: bool,
    /// Print the key too, followed by this separator
    #[arg(short = 'K', long, value_name = "SEP", conflicts_with_all = ["json", "format"])]
    key_separator: Option<Delimiter>,
    /// The delimiter after each record
    #[arg(short = 'D', long, value_name = "DELIMITER", default_value = "\\n")]
    delimiter: Delimiter,
    /// Write NULL for null keys and values
    #[arg(short = 'Z', long)]
    null: bool,
    /// Read as a member of this group
    #[arg(short, long, conflicts_with = "BoundsArgs")]
    group: Option<String>,
    /// The protocol to join the group by [default: classic]
    #[arg(long, value_enum, value_name = "PROTOCOL", requires = "group", conflicts_with_all = ["partition", "share_group"])]
    group_protocol: Option<GroupProtocolArg>,
    /// Join the group as a static member, whose partitions wait for the next process with this id
    #[arg(long, value_name = "ID", requires = "group", conflicts_with_all = ["partition", "share_group"])]
    instance_id: Option<String>,
    /// Read as a member of this share group, and accept each record that was written
    #[arg(long, value_name = "GROUP", conflicts_with_all = NON_SHARE_GROUP_FLAGS)]
    share_group: Option<String>,
    /// How many records to acquire at a time in a share group [default: 1 for a pipe, else 500]
    #[arg(long, value_name = "COUNT", requires = "share_group", conflicts_with_all = NON_SHARE_GROUP_FLAGS)]
    max_records: Option<NonZeroUsize>,
    /// Show the records of open and aborted transactions too
    #[arg(long)]
    read_uncommitted: bool,
    /// Print as JSON what was written with a schema of the registry [without a word: value]
    #[arg(long, value_enum, value_name = "PART", num_args = 0..=1, default_missing_value = "value")]
    decode: Option<RecordPartsArg>,
    /// The registry's context that the records' schema ids belong to [default: the default context]
    #[arg(long, value_name = "NAME", requires = "decode")]
    schema_context: Option<String>,
    #[command(flatten)]
    registry: RegistryArgs,
}

/// The flags that do not apply to share groups.
const NON_SHARE_GROUP_FLAGS: [&str; 5] = ["group", "partition", "filter", "read_uncommitted", "BoundsArgs"];

/// The group protocol that `--group-protocol` selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum GroupProtocolArg {
    /// A member assigns the partitions
    Classic,
    /// The broker assigns them (KIP-848)
    Consumer,
}

impl ConsumeArgs {
    fn isolation(&self) -> Isolation {
        if self.read_uncommitted { Isolation::ReadUncommitted } else { Isolation::ReadCommitted }
    }

    async fn decoder(&self, remote: &ConnectionArgs) -> Result<Option<Decoder>, CliError> {
        let Some(sides) = self.decode else {
            let has_unused_flags = self.registry.is_given();
            return if has_unused_flags {
                Err(CliError::failed("--registry-url and --registry-ca need --decode"))
            } else {
                Ok(None)
            };
        };
        let registry = self.registry.client(remote).await?;
        Ok(Some(Decoder::new(registry, &self.topic, self.schema_context.as_deref(), sides.list())))
    }

    /// Gives the filter the context of `--schema-context`. Takes it away from the broker if it needs the schemas of `--registry-url`.
    async fn take_local_filter(&mut self, remote: &ConnectionArgs) -> Result<Option<LocalFilter>, CliError> {
        if let Some(context) = &self.schema_context {
            let filter = self.filter.take().map(|filter| filter.in_schema_context(context)).transpose();
            self.filter = filter.map_err(|error| CliError::failed(format!("--where: {error}")))?;
        }
        let Some(sides) = self.decode else { return Ok(None) };
        let Some(registry) = self.registry.external_client(remote).await? else { return Ok(None) };
        let filter = self.filter.take_if(|filter| filter.decodes());
        Ok(filter.map(|filter| LocalFilter::new(filter, registry, &self.topic, sides.list())))
    }

    fn printer(&self, client: &Client, decoder: Option<Decoder>) -> Result<Printer, CliError> {
        let null = if self.null { "NULL" } else { "" };
        let format = match (&self.format, self.json) {
            (_, true) => None,
            (Some(text), _) => {
                Some(Format::parse(text, null).map_err(|error| CliError::failed(format!("-f: {error}")))?)
            }
            (None, false) => {
                let separator = self.key_separator.clone().map(|separator| separator.0);
                Some(Format::plain(separator, self.delimiter.0.clone(), null))
            }
        };
        let sides = format.as_ref().map_or(RecordPartsArg::Both.list(), Format::sides);
        let frame_hint = FrameHint::new(RegistryClient::of_cluster(client.clone()), &self.topic, sides);
        let has_group = self.group.is_some() || self.share_group.is_some();
        Ok(Printer::new(format, decoder, frame_hint, self.count, has_group)?)
    }
}

/// After a signal, the reader of standard output has this long to read the records that are already buffered.
const FLUSH_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// The time limit of the final commit and of leaving the group, so that an unreachable broker can't block the exit.
const LEAVE_WAIT_MAX: Duration = Duration::from_secs(10);

/// Runs `klamm consume`.
pub(super) async fn run(mut args: ConsumeArgs, remote: &ConnectionArgs) -> Result<(), CliError> {
    args.offset.into_iter().try_for_each(StartPosition::reject_seconds)?;
    let client = remote.client().await?;
    let mut printer = args.printer(&client, args.decoder(remote).await?)?;
    printer.set_local_filter(args.take_local_filter(remote).await?);
    match (consume_without_group(args, client, &mut printer).await, printer.undecoded()) {
        (Ok(()) | Err(CliError::Quiet), count @ 1..) => {
            Err(CliError::failed(format!("{} could not be decoded", plural(count, "record"))))
        }
        (done, _) => done,
    }
}

async fn consume_without_group(
    args: ConsumeArgs,
    client: Client,
    printer: &mut Printer,
) -> Result<(), CliError> {
    if let Some(name) = &args.group {
        return group::run(&args, client, name, printer).await;
    }
    if let Some(name) = &args.share_group {
        return Box::pin(share::run(&args, client, name, printer)).await;
    }
    let (range, isolation) = (args.bounds.range(args.partition, args.offset)?, args.isolation());
    let window = range.window(client.env().clock.wall_ms())?;
    let mut offsets = Box::pin(range.offsets(&client, &args.topic, window, isolation)).await?;
    let has_end = args.exit_eof || args.bounds.has_end();
    offsets.retain(|_, range| !has_end || !range.is_empty());
    let positions = offsets.iter().map(|(of, range)| (of.clone(), range.start)).collect();
    let mut ends = has_end.then(|| FixedEnds::new(offsets.into_iter().map(|(of, range)| (of, range.end))));
    let mut fetcher = Fetcher::new(client, isolation, positions).only(args.filter);
    let mut signals = Signals::new()?;
    let reading = async {
        loop {
            if printer.is_done()? || ends.as_ref().is_some_and(FixedEnds::are_reached) {
                return Ok(());
            }
            for mut fetched in fetcher.poll().await? {
                if ends.as_mut().is_some_and(|ends| ends.cut(&mut fetched) && ends.advance(&fetched)) {
                    fetcher.pause([&fetched.of]);
                }
                fetched.records.retain(|record| window.contains(record));
                printer.print(&fetched).await?;
            }
            printer.flush().await?;
        }
    };
    tokio::select! { biased;
        _ = signals.next() => {}
        done = reading => return done,
    }
    // After a signal, flush the buffer so that no record is truncated, unless the reader has stalled.
    match timeout(FLUSH_GRACE_PERIOD, printer.flush()).await {
        Ok(flushed) => Ok(flushed?),
        Err(_) => Ok(()),
    }
}
