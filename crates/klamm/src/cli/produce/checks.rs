//! Warns once about each thing that makes written records useless, and chooses the partition of a record that names its own.

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
    time::Duration,
};

use klamm::Env;
use klamm_client::{Client, Record, partitioner};
use klamm_env::OpenMode;
use klamm_registry_client::RegistryClient;
use klamm_schema::{FramedPayload, Side};
use tokio::time::timeout;

use super::failures::FailureReporter;
use crate::cli::CliError;

const LOOKUP_WAIT_MAX: Duration = Duration::from_secs(2);
/// The retention is looked up only for a record that is older than this.
const RECENT_MS: i64 = 1_000;

/// Fails if a later input is missing, before the first one is sent.
pub(super) async fn require_readable(env: &Env, files: &[PathBuf]) -> Result<(), CliError> {
    // Opening and closing a pipe would end its writer.
    for file in files
        .iter()
        .skip(1)
        .filter(|file| *file != Path::new("-") && (!file.exists() || file.is_file() || file.is_dir()))
    {
        let opened = if file.is_dir() {
            Err(ErrorKind::IsADirectory.into())
        } else {
            env.disk.open(file, OpenMode::Read).await
        };
        opened.map_err(|error| CliError::failed(format!("can't read {}: {error}", file.display())))?;
    }
    Ok(())
}

pub(super) struct RecordChecks<'a> {
    client: Client,
    topic: String,
    reporter: &'a FailureReporter,
    has_checked_schema: bool,
    has_warned_of_partition: bool,
    /// The topic's retention, once it was looked up. After the warning it is unlimited.
    retention_ms: Option<i64>,
}

impl<'a> RecordChecks<'a> {
    pub(super) fn new(client: Client, topic: &str, reporter: &'a FailureReporter) -> Self {
        let topic = topic.to_owned();
        Self {
            client,
            topic,
            reporter,
            has_checked_schema: false,
            has_warned_of_partition: false,
            retention_ms: None,
        }
    }

    pub(super) async fn check(&mut self, record: &Record, now_ms: i64) {
        if !self.has_checked_schema && record.value.is_some() {
            self.has_checked_schema = true;
            Box::pin(self.check_schema(record)).await;
        }
        let age_ms = now_ms.saturating_sub(record.timestamp_ms);
        if age_ms > RECENT_MS && self.retention_ms.is_none() {
            self.retention_ms =
                Some(Box::pin(klamm_copy::retention_ms(&self.client, &self.topic)).await.unwrap_or(i64::MAX));
        }
        if self.retention_ms.is_some_and(|retention_ms| age_ms > retention_ms) && record.timestamp_ms >= 0 {
            self.retention_ms = Some(i64::MAX);
            let message = "records are older than its retention.ms, and will be deleted soon; raise it, or leave out their timestamps";
            self.reporter.warn(&self.topic, message);
        }
    }

    async fn check_schema(&self, record: &Record) {
        let header = record
            .headers
            .iter()
            .rfind(|(name, _)| name == Side::Value.header())
            .and_then(|(_, value)| value.as_deref());
        if FramedPayload::parse(record.value.as_deref().unwrap_or_default(), header).is_ok() {
            return;
        }
        let (registry, subject) =
            (RegistryClient::of_cluster(self.client.apart()), Side::Value.subject(&self.topic));
        if let Ok(Ok(Some(_))) = timeout(LOOKUP_WAIT_MAX, registry.api().version(&subject, None, false)).await
        {
            let message = format!(
                "it has the subject {subject}, whose consumers fail on plain values; --encode writes them with the schema"
            );
            self.reporter.warn(&self.topic, message);
        }
    }

    /// Returns the partition of a record that names `own`, in a topic of `count`. A record from another topic finds one even if that had
    /// more partitions.
    pub(super) fn partition(&mut self, record: &Record, own: i32, count: usize) -> i32 {
        let of_key = record.key.as_ref().map(|key| partitioner::of_key(key, count) as i32);
        let is_moved = record.offset >= 0 && own >= count as i32;
        let is_apart = record.offset >= 0 && count > 1 && of_key.is_some_and(|of_key| of_key != own);
        if (is_moved || is_apart) && !std::mem::replace(&mut self.has_warned_of_partition, true) {
            let finding = match is_moved {
                true => format!("it has no partition {own}, so such records go to another one"),
                false => {
                    "records keep their partitions, which Java's producer would not choose for their keys"
                        .to_owned()
                }
            };
            self.reporter.warn(
                &self.topic,
                format_args!("{finding}; -p -1 places all by key, and `klamm topic copy` copies a topic"),
            );
        }
        if is_moved { of_key.unwrap_or(own % count as i32) } else { own }
    }
}
