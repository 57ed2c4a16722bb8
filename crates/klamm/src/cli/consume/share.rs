//! Consumes as a member of a share group. It accepts each record that the reader of standard output has read, rejects records that can't be
//! decoded, and releases the others on exit.
//!
//! Contract: a record counts as read under the same rule as in `group`. While the reader is busy, the locks of the waiting records are
//! renewed. Each release raises a record's delivery count, so the member acquires no more records than `--count` still allows.

use std::{collections::BTreeMap, num::NonZeroUsize, time::Duration};

use klamm_client::{
    Acknowledgement, AcquireMode, At, Client, ShareConsumer, ShareOptions, ShareRecord, TopicPartition,
};
use tokio::time::{sleep, timeout};

use super::{ConsumeArgs, FLUSH_GRACE_PERIOD, LEAVE_WAIT_MAX, printer::Printer};
use crate::cli::{CliError, say::print_stderr, signals::Signals};

/// The lock timeout to assume if the broker reports none. It is Kafka's default.
const DEFAULT_LOCK_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn run(
    args: &ConsumeArgs,
    client: Client,
    group: &str,
    printer: &mut Printer,
) -> Result<(), CliError> {
    if args.offset.is_some() || args.from_beginning {
        let hint = format!(
            "`klamm group reset {group} --share --topic {} --to earliest --execute` sets them",
            args.topic
        );
        return Err(CliError::failed(format!(
            "a share group resumes from its start offsets, not from -o or --from-beginning; {hint}"
        )));
    }
    let mut options = ShareOptions::new(group, [args.topic.as_str()]);
    options.acquire_mode = AcquireMode::RecordLimit;
    options.fetches_in_turn = printer.stdout_is_pipe() || printer.remaining() < usize::MAX;
    // The program that reads the pipe may be slow, so acquire one record at a time and leave the next ones to other members.
    let default = if printer.stdout_is_pipe() { 1 } else { options.records_max };
    let records_max = args.max_records.map_or(default, NonZeroUsize::get);
    let mut reader = ShareReader {
        member: ShareConsumer::new(client.clone(), options),
        client,
        group,
        printer,
        signals: Signals::new()?,
        renew_at: Duration::ZERO,
        stopped: false,
    };
    let result = reader.consume(args, records_max).await;
    // Close the member even after an error, so that the records that were read are accepted.
    let closed = tokio::select! { biased;
        _ = reader.signals.next() => None,
        closed = timeout(LEAVE_WAIT_MAX, Box::pin(reader.member.close())) => closed.ok(),
    };
    if let Err(CliError::Failed(_) | CliError::NoTopic { .. }) = result {
        return result;
    }
    let message = "the broker did not respond before exit; the last records may be delivered again";
    closed.ok_or_else(|| CliError::failed(format!("group {group}: {message}")))??.check()?;
    result
}

struct ShareReader<'a> {
    member: ShareConsumer,
    client: Client,
    group: &'a str,
    printer: &'a mut Printer,
    signals: Signals,
    /// The time of the next lock renewal, on the monotonic clock.
    renew_at: Duration,
    /// True once a signal has been received.
    stopped: bool,
}

impl ShareReader<'_> {
    async fn consume(&mut self, args: &ConsumeArgs, records_max: usize) -> Result<(), CliError> {
        let mut ends = BTreeMap::new();
        if args.exit_eof
            && let Ok(partitions) = self.client.partitions(&args.topic, None).await
        {
            ends = self.client.offsets(&partitions, At::Latest, false).await?;
        }
        while !self.stopped && !self.printer.is_done()? {
            self.member.limit(records_max.min(self.printer.remaining()));
            let records = tokio::select! { biased;
                _ = self.signals.next() => return Ok(()),
                records = self.member.poll() => records?,
            };
            if self.renew_at.is_zero() && !records.is_empty() {
                self.schedule_renewal();
            }
            for (index, record) in records.iter().enumerate() {
                if self.stopped {
                    return Ok(());
                }
                let is_decoded = tokio::select! { biased;
                    added = self.printer.add(&record.of, &record.record) => added?,
                    _ = self.signals.next() => return Ok(()),
                };
                if !self.deliver(&records[index..]).await? {
                    return Ok(());
                }
                self.member.acknowledge(
                    record,
                    if is_decoded { Acknowledgement::Accept } else { Acknowledgement::Reject },
                );
            }
            if self.stopped {
                break;
            }
            self.commit().await;
            let is_beyond =
                records.iter().any(|one| ends.get(&one.of).is_some_and(|end| one.record.offset >= *end));
            if args.exit_eof
                && (is_beyond || self.member.is_idle())
                && Box::pin(self.has_finished(&args.topic, &ends)).await?
            {
                break;
            }
        }
        Ok(())
    }

    /// Delivers the buffered record, and returns true if the reader has read it. While it waits, it renews the locks of the `held` records.
    async fn deliver(&mut self, held: &[ShareRecord]) -> Result<bool, CliError> {
        while !self.stopped {
            let until_renewal = self.renew_at.saturating_sub(self.client.env().clock.monotonic());
            if until_renewal.is_zero() {
                for record in held {
                    self.member.acknowledge(record, Acknowledgement::Renew);
                }
                self.commit().await;
                self.schedule_renewal();
                continue;
            }
            tokio::select! { biased;
                _ = self.signals.next() => self.stopped = true,
                () = sleep(until_renewal) => {}
                delivered = self.printer.deliver() => {
                    delivered?;
                    return Ok(true);
                }
            }
        }
        match timeout(FLUSH_GRACE_PERIOD, self.printer.deliver()).await {
            Ok(delivered) => Ok(delivered.map(|()| true)?),
            Err(_) => Ok(false),
        }
    }

    fn schedule_renewal(&mut self) {
        let lock_timeout = self.member.lock_timeout().unwrap_or(DEFAULT_LOCK_TIMEOUT);
        self.renew_at = self.client.env().clock.monotonic() + lock_timeout / 3;
    }

    /// Commits the acknowledgements. A failure does not stop the command: the group delivers those records again.
    async fn commit(&mut self) {
        tokio::select! { biased;
            _ = self.signals.next() => self.stopped = true,
            acknowledged = self.member.commit() => {
                for error in acknowledged.partitions.into_values().filter_map(Result::err) {
                    print_stderr(format_args!("group {}: records may be delivered again: {error}", self.group));
                }
            }
        }
    }

    /// Returns true if the group has finished the topic's records before `ends`, including those that other members hold.
    async fn has_finished(
        &self,
        topic: &str,
        ends: &BTreeMap<TopicPartition, i64>,
    ) -> Result<bool, CliError> {
        let offsets = self.client.share_offsets(self.group).await?;
        let offsets = Vec::from_iter(offsets.iter().filter(|offset| offset.of.topic == topic));
        // The lag is `None` while a partition's leader does not respond.
        let is_done = offsets
            .iter()
            .all(|one| one.lag == Some(0) || ends.get(&one.of).is_some_and(|end| one.start >= *end));
        Ok(is_done && (self.member.is_idle() || offsets.len() >= ends.len()))
    }
}
