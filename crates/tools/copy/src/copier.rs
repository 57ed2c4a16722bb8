//! Runs a job in steps of about a second.

use std::{collections::BTreeMap, time::Duration};

use klamm_client::{Record, Topic, TopicPartition};

use crate::{
    CopyError, Destination, Job, Moment, Placement, RecordRange,
    checkpoint::{Checkpoint, TargetTimes},
    earlier::{check_tombstones, earlier_progress, topic_id, topic_ids},
    extent::{Extent, gap_warning, resume},
    reader::{ReadEvent, Reader},
    redrive::{Redrive, Redriven},
    survey::Survey,
    target::{self, TargetPlan, TargetTopic},
    undecodable,
    writer::Writer,
};

const STEP_TIME: Duration = Duration::from_secs(1);
/// The bytes of a step grow from the minimum while steps are fast, so that a throttled transaction does not time out.
const STEP_BYTES_MIN: usize = 256 << 10;
const STEP_BYTES_MAX: usize = 512 << 20;
/// The most warnings that wait to be taken. A step ends at this number.
const WARNINGS_MAX: usize = 100;

/// The state of a job.
#[derive(Debug, Clone, Default)]
pub struct Progress {
    /// The records that this run has written to each topic.
    pub records: BTreeMap<String, u64>,
    /// The records that earlier runs have written.
    pub earlier_records: u64,
    /// The offsets that this run has passed.
    pub offsets_done: u64,
    /// The offsets up to the fixed end.
    pub offsets_left: u64,
    /// The selected records that this run could not write. Each has a warning.
    pub missed: u64,
}

enum Route {
    Topic(Box<TargetTopic>),
    Origin(Box<Redrive>),
}

/// An open job.
pub struct Copier {
    job: Job,
    source: Topic,
    route: Route,
    reader: Reader,
    writer: Writer,
    checkpoint: Checkpoint,
    progress: Progress,
    has_created_topic: bool,
    has_earlier_end: bool,
    warnings: Vec<String>,
    step_bytes: usize,
}

impl Copier {
    /// Checks the job, fixes its end, and finds the progress of earlier runs. It creates a missing target last.
    ///
    /// # Errors
    /// If the job is invalid, or the client lacks a right.
    pub async fn open(job: Job) -> Result<Self, CopyError> {
        let source = job.source.topic(&job.topic, false).await?;
        let started_ms = job.source.env().clock.wall_ms();
        let window = job.range.window(started_ms)?;
        let mut extent = Box::pin(Extent::find(&job, window)).await?;
        let anchor = target::find(&job, job.anchor()).await?;
        match &job.destination {
            Destination::Topic { name, .. } => {
                let takes_all = job.range == RecordRange::default() && job.filter.is_none();
                if job.is_replay() && takes_all && !job.repeats {
                    return Err(CopyError::OntoItself(name.clone()));
                }
            }
            Destination::Origin { letters, .. } if !letters.is_empty() => {
                extent.narrow(&job.topic, letters)?
            }
            Destination::Origin { .. } => {}
        }
        let mut writer = Box::pin(Writer::start(&job)).await?;
        let old = if anchor.is_some() { earlier_progress(&job, &writer).await? } else { None };
        let is_copy = matches!(job.destination, Destination::Topic { .. });
        if let Some(error) = extent.deleted_start.take().filter(|_| old.is_none() || job.repeats || !is_copy)
        {
            return Err(error);
        }
        let (mut warnings, has_created_topic) =
            (Vec::from_iter(extent.warning.take()), anchor.is_none() && !job.is_dry_run);
        let count = source.partitions.len();
        let partitions = Some((count, anchor.as_ref().map_or(count, |anchor| anchor.partitions.len())));
        let mut survey = Survey::new(&job.source, job.source_registry(), source.clone());
        let (route, placement, partitioner) = match &job.destination {
            Destination::Topic { name, placement, resets_timestamps } => {
                if let Some(old) = &old {
                    check_tombstones(&job, &mut survey, &extent, old).await?;
                }
                let plan = TargetPlan {
                    name,
                    existing: anchor,
                    asked: *placement,
                    earlier: old.as_ref().map_or((None, None), |old| match old.placement {
                        // The keys of a topic that has grown have other partitions.
                        Some(Placement::Partition)
                            if old.partitions.is_some() && old.partitions != partitions =>
                        {
                            (None, None)
                        }
                        placement => (placement, old.partitioner),
                    }),
                    is_first_run: old.is_none(),
                    times: old.as_ref().map_or(Some(TargetTimes::default()), |old| old.times),
                    resets_timestamps: *resets_timestamps,
                };
                let target = Box::new(Box::pin(TargetTopic::open(&job, survey, plan, &mut warnings)).await?);
                let (placement, partitioner) = (target.placement, target.partitioner());
                (Route::Topic(target), Some(placement), partitioner)
            }
            Destination::Origin { topic, .. } => {
                let redrive = Box::pin(Redrive::new(&job, survey, topic.clone(), old.is_some())).await?;
                (Route::Origin(Box::new(redrive)), None, None)
            }
        };
        let anchor = topic_id(&job.target, job.anchor());
        let times = if let Route::Topic(target) = &route { Some(target.times) } else { None };
        let has_earlier_end = old.as_ref().is_some_and(|old| old.offsets_left() > 0) && !job.is_replay();
        let mut checkpoint = Checkpoint {
            placement,
            partitioner,
            anchor: anchor.clone(),
            cluster: job.source.known().cluster_id.clone(),
            partitions,
            times,
            topics: topic_ids(&job),
            selection: job.selection(),
            window,
            unread: extent.offsets,
            repeats: job.repeats,
            started_ms,
            ..Checkpoint::default()
        };
        if let Some(old) = old {
            if is_copy && !job.repeats && !job.is_replay() {
                warnings.extend(gap_warning(&job, &checkpoint, &old));
            }
            checkpoint = Checkpoint {
                placement,
                partitioner,
                anchor,
                partitions,
                times,
                ..resume(&job, checkpoint, old)
            };
            if !checkpoint.returned.is_empty() {
                for (of, log) in
                    job.source.log_ranges(&job.source.partitions(&job.topic, None).await?, false).await?
                {
                    checkpoint
                        .returned
                        .entry(of.partition)
                        .and_modify(|returned| returned.forget_before(log.start));
                }
            }
            // A run without steps renews the progress too.
            if checkpoint.offsets_left() == 0 {
                Box::pin(writer.commit(&checkpoint)).await?;
            }
        }
        let progress = Progress {
            earlier_records: checkpoint.records,
            offsets_left: checkpoint.offsets_left(),
            ..Progress::default()
        };
        let (reader, step_bytes) = (Reader::new(&job, &checkpoint.unread), STEP_BYTES_MIN);
        Ok(Self {
            job,
            source,
            route,
            reader,
            writer,
            checkpoint,
            progress,
            has_created_topic,
            has_earlier_end,
            warnings,
            step_bytes,
        })
    }

    /// Returns the progress up to the last step that succeeded.
    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Returns the number of partitions of the target, if the job has created it.
    pub fn created_partitions(&self) -> Option<usize> {
        self.has_created_topic.then_some(self.source.partitions.len())
    }

    /// Returns whether this run finishes an earlier one, and so leaves out the records since that began.
    pub fn has_earlier_end(&self) -> bool {
        self.has_earlier_end
    }

    /// Returns the placement of a copy's records.
    pub fn placement(&self) -> Option<Placement> {
        self.checkpoint.placement
    }

    /// Returns the warnings since the last call. Call it after each step.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    /// Copies and commits the next records.
    ///
    /// # Errors
    /// If a record can't be read or written. The step's records are then aborted, and the copier must be dropped.
    pub async fn step(&mut self) -> Result<(), CopyError> {
        let (clock, before) = (self.job.source.env().clock.clone(), self.progress.clone());
        let started = clock.monotonic();
        let stepped = Box::pin(self.copy_and_commit(started + STEP_TIME)).await;
        if stepped.is_err() {
            self.progress = before;
            self.writer.abort().await;
        }
        self.step_bytes = match clock.monotonic() - started {
            took if took < STEP_TIME / 2 => (self.step_bytes * 4).min(STEP_BYTES_MAX),
            took if took > STEP_TIME * 4 => (self.step_bytes / 4).max(STEP_BYTES_MIN),
            _ => self.step_bytes,
        };
        stepped
    }

    async fn copy_and_commit(&mut self, deadline: Duration) -> Result<(), CopyError> {
        let (clock, mut bytes) = (self.job.source.env().clock.clone(), 0);
        let mut passed = self.checkpoint.unread.clone();
        let (mut now_ms, mut is_late) = (clock.wall_ms(), false);
        while self.progress.offsets_left > 0
            && bytes < self.step_bytes
            && self.warnings.len() < WARNINGS_MAX
            && !is_late
        {
            let (partition, next) = match self.reader.next_event() {
                None => {
                    self.reader.fetch().await?;
                    (now_ms, is_late) = (clock.wall_ms(), clock.monotonic() >= deadline);
                    continue;
                }
                Some(ReadEvent::Reached(partition, next)) => (partition, next),
                Some(ReadEvent::Deleted(partition, next)) => {
                    let (first, of) = (
                        self.checkpoint.unread[&partition].0,
                        TopicPartition::new(&self.job.topic, partition),
                    );
                    self.progress.missed += next.abs_diff(first);
                    self.warnings.push(format!(
                        "the offsets {first} to {} of {of} were deleted before they were read",
                        next - 1
                    ));
                    (partition, next)
                }
                Some(ReadEvent::Record(partition, record)) => {
                    let next = record.offset + 1;
                    let is_too_young = self
                        .checkpoint
                        .window
                        .until_ms
                        .is_some_and(|until_ms| until_ms <= record.timestamp_ms);
                    if is_too_young
                        && matches!(
                            (&self.route, self.job.range.until),
                            (Route::Topic(_), Some(Moment::Ago(_)))
                        )
                    {
                        self.checkpoint.deferred.entry(partition).or_insert(record.offset);
                    } else if self.checkpoint.window.contains(&record)
                        && !self.checkpoint.has_passed(partition, &record)
                    {
                        bytes += record.bytes_max();
                        self.write(partition, record, now_ms).await?;
                        // A letter can take a fetch of its own.
                        is_late = matches!(self.route, Route::Origin(_)) && clock.monotonic() >= deadline;
                    }
                    (partition, next)
                }
            };
            let position = &mut self.checkpoint.unread.get_mut(&partition).expect("only these are read").0;
            let passed = next.abs_diff(std::mem::replace(position, next));
            self.progress.offsets_done += passed;
            self.progress.offsets_left -= passed;
        }
        passed.iter_mut().for_each(|(partition, (_, end))| *end = self.checkpoint.unread[partition].0);
        if let Some((count, warning)) =
            Box::pin(undecodable::count(&self.job, &passed, self.checkpoint.window)).await?
        {
            self.progress.missed += count;
            self.warnings.push(warning);
        }
        if topic_ids(&self.job) != self.checkpoint.topics {
            let is_source = self
                .job
                .source
                .known()
                .topics
                .get(&self.job.topic)
                .is_none_or(|topic| topic.id != self.source.id);
            return Err(CopyError::Recreated(
                if is_source { &self.job.topic } else { self.job.anchor() }.to_owned(),
            ));
        }
        self.writer.commit(&self.checkpoint).await
    }

    async fn write(&mut self, partition: i32, mut record: Record, now_ms: i64) -> Result<(), CopyError> {
        let from = (partition, record.offset);
        let target = match &mut self.route {
            Route::Origin(_) => return Box::pin(self.return_letter(partition, record)).await,
            Route::Topic(target) => target,
        };
        let to = target.prepare(&mut record, partition, now_ms).await?;
        (self.checkpoint.partitioner, self.checkpoint.times) = (target.partitioner(), Some(target.times));
        self.writer.send((&target.name, to), &record, from).await?;
        count(&mut self.progress, &mut self.checkpoint, &target.name);
        Ok(())
    }

    async fn return_letter(&mut self, partition: i32, letter: Record) -> Result<(), CopyError> {
        let (Route::Origin(redrive), Destination::Origin { letters, .. }) =
            (&mut self.route, &self.job.destination)
        else {
            unreachable!("the route follows from the destination");
        };
        let (offset, returned) = (letter.offset, self.checkpoint.returned.get(&partition));
        let was_returned =
            !self.checkpoint.repeats && returned.is_some_and(|returned| returned.end_of(offset).is_some());
        if was_returned || !letters.is_empty() && !letters.contains(&(partition, offset)) {
            return Ok(());
        }
        let redriven = redrive.route(letter, partition).await?;
        match redriven {
            Redriven::To(to, record) => {
                self.writer.send((&to.topic, to.partition), &record, (partition, offset)).await?;
                count(&mut self.progress, &mut self.checkpoint, &to.topic);
            }
            Redriven::Duplicate => {}
            Redriven::Stays(reason) => {
                self.progress.missed += 1;
                self.warnings.push(format!(
                    "the letter at offset {offset} of {}[{partition}] {reason}",
                    self.job.topic
                ));
                return Ok(());
            }
        }
        // Without a filter, the offsets since the previous letter have no records.
        let first = if self.job.filter.is_none() { self.checkpoint.unread[&partition].0 } else { offset };
        self.checkpoint.returned.entry(partition).or_default().insert(first..offset + 1);
        Ok(())
    }
}

fn count(progress: &mut Progress, checkpoint: &mut Checkpoint, topic: &str) {
    checkpoint.records += 1;
    match progress.records.get_mut(topic) {
        Some(records) => *records += 1,
        None => _ = progress.records.insert(topic.to_owned(), 1),
    }
}
