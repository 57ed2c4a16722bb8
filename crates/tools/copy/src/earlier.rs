//! Finds the progress of a job's earlier runs, and checks that a new run can continue from it.

use klamm_client::{At, Client};
use serde_json::json;

use crate::{
    CopyError, Destination, Job, Refusal, Risk, checkpoint::Checkpoint, extent::Extent, job::fingerprint,
    survey::Survey, writer::Writer,
};

pub(crate) fn topic_id(client: &Client, name: &str) -> Option<String> {
    client.known().topics.get(name).map(|topic| topic.id.to_string())
}

pub(crate) fn topic_ids(job: &Job) -> String {
    fingerprint(&json!([topic_id(&job.source, &job.topic), topic_id(&job.target, job.anchor())]))
}

/// Returns whether a partition of the source begins with an older record.
async fn has_records_before(job: &Job, time_ms: i64) -> Result<bool, CopyError> {
    let partitions = job.source.partitions(&job.topic, job.range.partition).await?;
    let logs = job.source.log_ranges(&partitions, false).await?;
    let firsts = job.source.offsets(&partitions, At::Time(time_ms), false).await?;
    Ok(logs.iter().any(|(of, log)| firsts.get(of).is_some_and(|first| *first > log.start)))
}

/// Loads the progress of earlier runs, and checks that this one can continue from it.
pub(crate) async fn earlier_progress(job: &Job, writer: &Writer) -> Result<Option<Checkpoint>, CopyError> {
    let is_copy = matches!(job.destination, Destination::Topic { .. });
    let restored = |topic: &str| Err(Refusal::Restored { topic: topic.to_owned() }.into());
    let has_other_anchor =
        |old: &Checkpoint| old.anchor.is_some() && old.anchor != topic_id(&job.target, job.anchor());
    let Some(old) = Box::pin(writer.load()).await? else {
        let is_from_backup = |other: &Checkpoint| {
            other.selection == job.selection_in(other.cluster.as_deref())
                && (other.topics == topic_ids(job) || has_other_anchor(other))
        };
        if is_copy
            && !job.repeats
            && job.name.is_none()
            && Box::pin(writer.load_others()).await.iter().any(is_from_backup)
        {
            return restored(job.anchor());
        }
        return Ok(None);
    };
    if has_other_anchor(&old) && !job.repeats {
        return restored(job.anchor());
    } else if old.topics != topic_ids(job) {
        let may_double = is_copy
            && !job.repeats
            && old.records > 0
            && Box::pin(has_records_before(job, old.started_ms)).await?;
        return if may_double { restored(&job.topic) } else { Ok(None) };
    }
    if is_copy && !job.repeats && old.selection != job.selection() {
        return Err(CopyError::OtherJob(writer.name().to_owned()));
    }
    Ok(Some(old))
}

/// Refuses to continue a copy if compaction may have removed tombstones that it has not read.
pub(crate) async fn check_tombstones(
    job: &Job,
    source: &mut Survey,
    extent: &Extent,
    old: &Checkpoint,
) -> Result<(), CopyError> {
    let has_new =
        |(partition, (_, end)): (&i32, &(i64, i64))| old.unread.get(partition).map_or(0, |old| old.0) < *end;
    if job.repeats || job.is_replay() || old.records == 0 || job.choices.allowed.contains(&Risk::Gaps) {
        return Ok(());
    }
    let age_ms = job.source.env().clock.wall_ms() - old.started_ms;
    if extent.offsets.iter().any(has_new)
        && source.cleanup().await?.tombstones_ms.is_some_and(|ms| age_ms > ms)
        && source.is_compacted().await?
    {
        return Err(Refusal::Gaps { topic: job.topic.clone() }.into());
    }
    Ok(())
}
