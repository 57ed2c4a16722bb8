//! Checks that the topic still has the records that the table took from it.
//!
//! After a disk returns to an earlier copy, other records get the same offsets. That takes a new leader or a restart, so a partition is
//! checked then: from its last exported record to the table's offset, it must have that record and no other.

use std::{collections::BTreeMap, ops::Range, slice, time::Duration};

use klamm_client::{At, Fetcher, Isolation, TopicPartition};
use tokio::time::timeout;

use crate::{
    error::{Error, Result},
    export::Export,
    host::{ExportedTopic, Host},
    memory::Memory,
    progress::Mark,
    snapshot::Change,
};

const FETCH_TIMEOUT: Duration = Duration::from_secs(20);
/// A response has at least one batch, which is nearly always enough.
const RESPONSE_BYTES: i32 = 16 << 10;

impl Export {
    /// Checks the partitions whose leaders have changed since the last check.
    #[klamm_env::boxed]
    pub(crate) async fn verify(&mut self, host: &Host, memory: &Memory, topic: &ExportedTopic) -> Result<()> {
        let metadata = host.client.refresh(Some(slice::from_ref(&topic.name)), false).await?;
        let known = metadata
            .topics
            .get(&topic.name)
            .filter(|known| known.id.0 == topic.id)
            .ok_or(Error::TopicDeleted)?;
        let leaders: Vec<_> =
            known.partitions.iter().map(|partition| (partition.leader, partition.leader_epoch)).collect();
        self.progress.grow(topic.partitions);
        let is_due = |index: &usize| {
            self.progress.offsets[*index] > 0 && leaders.get(*index) != self.verified_leaders.get(*index)
        };
        let due: Vec<_> = (0..topic.partitions)
            .filter(is_due)
            .map(|index| TopicPartition::new(&topic.name, index as i32))
            .collect();
        self.verified_leaders.resize(leaders.len(), (-1, -2));
        if !due.is_empty() {
            let starts = host.client.offsets(&due, At::Earliest, true).await?;
            for (of, end) in host.client.offsets(&due, At::Latest, true).await? {
                let result = self.verify_partition(host, memory, topic, &of, starts[&of], end).await;
                if matches!(result, Err(Error::Diverged { .. }))
                    && self.progress.diverged.insert(of.partition)
                {
                    let _slot = memory.commit_slot().await;
                    self.commit(Change::default(), Change::default()).await?;
                }
                result?;
                self.progress.diverged.remove(&of.partition);
                self.verified_leaders[of.partition as usize] = leaders[of.partition as usize];
            }
        }
        self.verified_leaders = leaders;
        Ok(())
    }

    async fn verify_partition(
        &mut self,
        host: &Host,
        memory: &Memory,
        topic: &ExportedTopic,
        of: &TopicPartition,
        start: i64,
        end: i64,
    ) -> Result<()> {
        let (partition, index) = (of.partition, of.partition as usize);
        let (offset, mark) = (self.progress.offsets[index], self.progress.marks[index]);
        if end < offset {
            // Without a mark, new records would hide this. No record has this one.
            self.progress.marks[index].get_or_insert(Mark(end, 0));
            return Err(Error::Diverged { partition, offset: end });
        }
        let from = mark.map_or(offset - 1, |mark| mark.0).max(start);
        let mut found = first_records(host, memory, of, from..offset, RESPONSE_BYTES).await;
        // An unreadable batch after the range fails a whole response, so the batches are then fetched one by one.
        if let Err(Error::Fetch(klamm_client::Error::Other(_))) = found {
            found = first_records(host, memory, of, from..offset, 1).await;
        }
        let has_diverged = self.progress.diverged.contains(&partition);
        let found = match found {
            // The round reports a batch that can't be decoded.
            Err(Error::Fetch(klamm_client::Error::Other(_))) if mark.is_none() => Vec::new(),
            found => found?,
        };
        match (mark, &found[..]) {
            (None, _) => self.progress.marks[index] = found.first().copied(),
            (Some(mark), [only]) if *only == mark => {}
            (Some(mark), []) if !has_diverged && (mark.0 < start || topic.is_compacted) => {}
            (Some(mark), _) => return Err(Error::Diverged { partition, offset: mark.0 }),
        }
        Ok(())
    }
}

/// Returns the marks of the first two committed records in a range of offsets.
async fn first_records(
    host: &Host,
    memory: &Memory,
    of: &TopicPartition,
    Range { start: mut from, end: to }: Range<i64>,
    response_bytes: i32,
) -> Result<Vec<Mark>> {
    let positions = BTreeMap::from([(of.clone(), from)]);
    let mut fetcher = Fetcher::new(host.client.apart(), Isolation::ReadCommitted, positions)
        .at_once()
        .in_responses_of(response_bytes);
    fetcher.limit_memory(memory.limits.buffer_bytes);
    fetcher.limit(memory.partition_bytes);
    let (_turn, mut found) = (memory.turn().await, Vec::new());
    let read = async {
        while from < to && found.len() < 2 {
            for fetched in fetcher.poll().await? {
                found
                    .extend(fetched.records.iter().filter(|record| record.offset < to).take(2).map(Mark::of));
                from = fetched.next;
            }
        }
        Ok(())
    };
    timeout(FETCH_TIMEOUT, read).await.unwrap_or(Err(Error::Unavailable(of.partition))).map(|()| found)
}
