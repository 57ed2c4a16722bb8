//! Writes a job's records and its checkpoint in transactions.

use std::sync::Arc;

use klamm_client::{Client, Error, ErrorCode, Origin, Producer, ProducerOptions, Record, TopicPartition};
use parking_lot::Mutex;

use crate::{
    CopyError, Job,
    checkpoint::{Checkpoint, group_of_note, note_count},
};

pub(crate) struct Writer {
    client: Client,
    name: String,
    source: String,
    anchor: TopicPartition,
    /// None in a dry run.
    producer: Option<Producer>,
    first_failure: Arc<Mutex<Option<(Origin, Error)>>>,
}

/// Adds the cause or the remedy to the errors of a job's transactions.
fn explain(name: &str, error: Error) -> CopyError {
    match error.code() {
        Some(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED | ErrorCode::GROUP_AUTHORIZATION_FAILED) => {
            CopyError::ProgressDenied { name: name.to_owned(), error: Box::new(error) }
        }
        Some(ErrorCode::PRODUCER_FENCED | ErrorCode::INVALID_PRODUCER_EPOCH) => CopyError::Fenced,
        _ => error.into(),
    }
}

impl Writer {
    /// Ends an earlier run of the job, and aborts its open transaction.
    pub(crate) async fn start(job: &Job) -> Result<Self, CopyError> {
        let (client, name, first_failure) =
            (job.target.apart(), job.effective_name(), Arc::<Mutex<Option<_>>>::default());
        let options = ProducerOptions {
            transactional_id: Some(name.clone()),
            compression: job.compression,
            linger: None,
            create: false,
            stops_at_failure: true,
            ..ProducerOptions::default()
        };
        // This fails early without the rights on the group.
        client.committed(&name, None).await.map_err(|error| explain(&name, error))?;
        let (failure, mut producer) = (Arc::clone(&first_failure), None);
        if !job.is_dry_run {
            let started = Producer::start(client.clone(), options, move |delivery| {
                if let (Some(first), Err(error)) = (delivery.records.first(), delivery.outcome) {
                    failure.lock().get_or_insert_with(|| (*first, error.clone()));
                }
            });
            producer = Some(started.await.map_err(|error| explain(&name, error))?);
        }
        let (source, anchor) = (job.topic.clone(), TopicPartition::new(job.anchor(), 0));
        Ok(Self { client, name, source, anchor, producer, first_failure })
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Reads the checkpoint of the last run, if there was one.
    pub(crate) async fn load(&self) -> Result<Option<Checkpoint>, CopyError> {
        self.load_of(&self.name).await
    }

    /// Reads the checkpoints of the other copies to the same topic that have derived names, as far as the client may.
    pub(crate) async fn load_others(&self) -> Vec<Checkpoint> {
        let (prefix, mut found) = (format!("{}.copy-", self.anchor.topic), Vec::new());
        for group in self.client.groups().await.unwrap_or_default() {
            if group.id.strip_prefix(&prefix).is_some_and(|hash| !hash.contains('.')) && group.id != self.name
            {
                found.extend(self.load_of(&group.id).await.ok().flatten());
            }
        }
        found
    }

    async fn load_of(&self, name: &str) -> Result<Option<Checkpoint>, CopyError> {
        let (mut notes, mut count) = (Vec::new(), 1);
        let is_own_run = self.producer.is_some() && name == self.name;
        while notes.len() < count {
            let group = group_of_note(name, notes.len());
            let note = self.client.committed_note(&group, &self.anchor, is_own_run).await;
            notes.push(note.map_err(|error| explain(&group, error))?);
            if notes[0].is_empty() && self.client.committed(&group, None).await?.is_empty() {
                return Ok(None);
            }
            count = note_count(&notes[0]).unwrap_or(0);
        }
        Checkpoint::decode(&notes).map(Some).ok_or_else(|| CopyError::OtherJob(name.to_owned()))
    }

    /// Adds a record to the transaction. `from` is its partition and offset in the source.
    pub(crate) async fn send(
        &mut self,
        (topic, partition): (&str, i32),
        record: &Record,
        from: (i32, i64),
    ) -> Result<(), CopyError> {
        let Some(producer) = &mut self.producer else { return Ok(()) };
        let origin = Origin { input: from.0.unsigned_abs() as usize, line: from.1.unsigned_abs() };
        Ok(producer.send(topic, Some(partition), record, origin).await?)
    }

    pub(crate) async fn commit(&mut self, checkpoint: &Checkpoint) -> Result<(), CopyError> {
        let notes = checkpoint.encode()?;
        let Some(producer) = &mut self.producer else { return Ok(()) };
        producer.flush().await?;
        if let Some((Origin { input, line }, error)) = self.first_failure.lock().take() {
            let (of, offset) = (TopicPartition::new(&self.source, input as i32), line.cast_signed());
            return Err(match explain(&self.name, error) {
                CopyError::Client(error) => CopyError::Refused { of, offset, error: Box::new(error) },
                explained => explained,
            });
        }
        // Unchanged notes are written too, so that they do not expire.
        for (index, note) in notes.into_iter().enumerate() {
            let group = group_of_note(&self.name, index);
            producer.send_note(&group, &self.anchor, note).await.map_err(|error| explain(&group, error))?;
        }
        producer.commit().await.map_err(|error| explain(&self.name, error))
    }

    /// Aborts the open transaction, so that consumers need not wait for its timeout. Later records are not written.
    pub(crate) async fn abort(&mut self) {
        if let Some(mut producer) = self.producer.take() {
            // The error that led here is reported instead.
            let _ = producer.abort().await;
        }
    }
}
