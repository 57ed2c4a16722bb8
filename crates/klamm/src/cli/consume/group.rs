//! Consumes as a member of a group. It commits the offsets of the records that the reader of standard output has read, and leaves the group
//! on exit.
//!
//! Contract: a record counts as read once it is written to standard output. If standard output is a pipe, the record counts only once the
//! pipe's reader has read it. So `head -3` leaves the fourth record to the next member.

use std::time::Duration;

use klamm_client::{At, Client, Fetched, GroupConsumer, GroupEvent, GroupOptions, GroupProtocol};
use klamm_copy::Start;
use tokio::time::{Interval, interval, timeout};

use super::{
    ConsumeArgs, FLUSH_GRACE_PERIOD, GroupProtocolArg, LEAVE_WAIT_MAX, bounds::FixedEnds, printer::Printer,
};
use crate::cli::{CliError, range::StartPosition, say::print_stderr, signals::Signals};

const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(
    args: &ConsumeArgs,
    client: Client,
    group: &str,
    printer: &mut Printer,
) -> Result<(), CliError> {
    let options = GroupOptions {
        group: group.to_owned(),
        topics: vec![args.topic.clone()],
        reset: offset_reset(args, group)?,
        isolation: args.isolation(),
        filter: args.filter.clone(),
        session_timeout: Duration::from_secs(30),
        rebalance_timeout: Duration::from_secs(25),
        commit_every: None,
        bytes_max: None,
    };
    let protocol = match args.group_protocol {
        None | Some(GroupProtocolArg::Classic) => GroupProtocol::Classic,
        Some(GroupProtocolArg::Consumer) => GroupProtocol::Consumer,
    };
    let mut ends = None;
    if args.exit_eof {
        let partitions = client.partitions(&args.topic, None).await?;
        ends = Some(FixedEnds::new(client.offsets(&partitions, At::Latest, !args.read_uncommitted).await?));
    }
    let mut member = GroupConsumer::new(client, options).with_protocol(protocol);
    if let Some(id) = &args.instance_id {
        member = member.with_instance_id(id.as_str());
    }
    let (signals, commit_timer) = (Signals::new()?, interval(COMMIT_INTERVAL));
    let mut reader = GroupReader { member, printer, signals, commit_timer, stopped: false };
    let result = reader.consume(group, protocol, ends).await;
    // Leave the group even after an error, so that the records that were read are committed.
    let leave_result = tokio::select! { biased;
        _ = reader.signals.next() => None,
        leave_result = timeout(LEAVE_WAIT_MAX, reader.member.leave()) => leave_result.ok(),
    };
    if let Err(CliError::Failed(_) | CliError::NoTopic { .. }) = result {
        return result;
    }
    let message = "the broker did not respond before exit; the last records may be delivered again";
    leave_result.ok_or_else(|| CliError::failed(format!("group {group}: {message}")))??;
    result
}

struct GroupReader<'a> {
    member: GroupConsumer,
    printer: &'a mut Printer,
    signals: Signals,
    commit_timer: Interval,
    /// True once a signal has been received.
    stopped: bool,
}

impl GroupReader<'_> {
    async fn consume(
        &mut self,
        group: &str,
        protocol: GroupProtocol,
        ends: Option<FixedEnds>,
    ) -> Result<(), CliError> {
        let mut unfinished = None::<FixedEnds>;
        while !self.stopped && !self.printer.is_done()? {
            let event = tokio::select! { biased;
                _ = self.signals.next() => return Ok(()),
                _ = self.commit_timer.tick(), if self.member.is_joined() => {
                    self.commit().await?;
                    continue;
                }
                event = self.member.poll() => event?,
            };
            match event {
                GroupEvent::Assigned(partitions) => {
                    let list: Vec<_> = partitions.iter().map(ToString::to_string).collect();
                    let list = if list.is_empty() { "nothing".to_owned() } else { list.join(" ") };
                    print_stderr(format_args!("group {group}: this member reads {list}"));
                    // In the consumer protocol, a member may get its partitions after it has joined, so an empty assignment is not final.
                    let is_early = partitions.is_empty() && protocol == GroupProtocol::Consumer;
                    unfinished = ends.as_ref().filter(|_| !is_early).map(|ends| ends.of(partitions));
                }
                GroupEvent::Fetched(fetches) => {
                    for mut fetched in fetches {
                        if unfinished.as_ref().is_some_and(|ends| !ends.cut(&mut fetched)) {
                            continue;
                        }
                        if !self.deliver(&fetched).await? {
                            break;
                        }
                        unfinished.iter_mut().for_each(|ends| _ = ends.advance(&fetched));
                    }
                }
            }
            if unfinished.as_ref().is_some_and(FixedEnds::are_reached) {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Delivers the records to the reader one at a time. Returns true if it has read all of them.
    async fn deliver(&mut self, fetched: &Fetched) -> Result<bool, CliError> {
        for record in &fetched.records {
            // During a rebalance, the remaining records may go to another member.
            if self.stopped || self.printer.is_at_limit() || !self.member.is_settled() {
                return Ok(false);
            }
            tokio::select! { biased;
                added = self.printer.add(&fetched.of, record) => added?,
                _ = self.signals.next() => {
                    self.stopped = true;
                    return Ok(false);
                }
            };
            while !self.stopped {
                tokio::select! { biased;
                    _ = self.signals.next() => self.stopped = true,
                    _ = self.commit_timer.tick() => self.commit().await?,
                    delivered = self.printer.deliver() => {
                        delivered?;
                        break;
                    }
                }
            }
            if self.stopped {
                match timeout(FLUSH_GRACE_PERIOD, self.printer.deliver()).await {
                    Ok(delivered) => delivered?,
                    Err(_) => return Ok(false),
                }
            }
            self.member.read_up_to(&fetched.of, record.offset + 1);
        }
        self.member.read_up_to(&fetched.of, fetched.next);
        Ok(true)
    }

    async fn commit(&mut self) -> Result<(), CliError> {
        tokio::select! { biased;
            _ = self.signals.next() => self.stopped = true,
            committed = self.member.commit() => committed?,
        }
        Ok(())
    }
}

/// Returns the position at which the group starts in partitions without a committed offset.
fn offset_reset(args: &ConsumeArgs, group: &str) -> Result<At, CliError> {
    Ok(match args.offset {
        _ if args.from_beginning => At::Earliest,
        None | Some(StartPosition::Stored | StartPosition::In(Start::End)) => At::Latest,
        Some(StartPosition::In(Start::Beginning)) => At::Earliest,
        Some(StartPosition::In(Start::Time(ms))) => At::Time(ms),
        Some(StartPosition::In(Start::Offset(_) | Start::Last(_))) => {
            let hint = format!("`klamm group reset {group} --topic {} --to offset N` sets it", args.topic);
            return Err(CliError::failed(format!(
                "a group resumes from its committed offsets, not from -o; {hint}"
            )));
        }
    })
}
