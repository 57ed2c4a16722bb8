//! `POST /api/v1/topics/{topic}/copy` and `/redrive`: one step of a copy within the cluster, with the caller's rights.
//!
//! Contract: the broker keeps no state between requests. The same request resumes the copy, so a caller repeats it until nothing remains.

use std::{collections::BTreeMap, time::Duration};

use axum::{Json, http::StatusCode};
use klamm_client::{Codec, Compression, Filter};
use klamm_copy::{Choices, Copier, CopyError, Destination, Job, Moment, Placement, RecordRange, Start};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    Body, Path,
    choices::{Allowance, PartitionerName, choices, explain},
};
use crate::{
    caller::{AnyCaller, Caller},
    problem::Problem,
};

/// A request starts no further transaction after this time.
const REQUEST_TIME: Duration = Duration::from_secs(3);
const WARNINGS_MAX: usize = 100;

/// The records of a topic that are copied. All bounds apply.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CopyRange {
    /// Only this partition.
    #[schema(minimum = 0)]
    partition: Option<i32>,
    /// The first offset, which each partition must have.
    #[schema(minimum = 0)]
    offset: Option<i64>,
    /// Only records before this offset, in each partition.
    #[schema(minimum = 0)]
    until_offset: Option<i64>,
    /// Only records with this timestamp or a later one, in milliseconds since 1970.
    since: Option<i64>,
    /// Only records with an earlier timestamp than this.
    until: Option<i64>,
    /// Only records that match this filter, such as `value.total > 100`. As in a scan, `like` also matches decoded text.
    r#where: Option<String>,
}

/// The rule that gives a copied record its partition.
#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum CopyPlacement {
    /// The partition of its key.
    Key,
    /// The partition that it has in the source.
    Partition,
}

/// A request to copy records.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CopyRequest {
    /// The topic that gets the records. It is created like the source if it does not exist.
    to: String,
    /// The records; all if omitted.
    #[serde(default)]
    range: CopyRange,
    /// By default, the records keep their partitions if both topics have equally many and place keys alike, and are placed by key otherwise.
    placement: Option<CopyPlacement>,
    /// Give the records the time of the copy as their timestamp.
    #[serde(default)]
    new_timestamps: bool,
    /// The rule for keys; by default the one that the existing keys follow.
    partitioner: Option<PartitionerName>,
    /// The outcomes to accept that are otherwise refused.
    #[serde(default)]
    allow: Vec<Allowance>,
    /// Also copy the records that earlier runs of this request have copied.
    #[serde(default)]
    again: bool,
    /// Write the records. Without this, the request counts those of its first step.
    #[serde(default)]
    execute: bool,
}

/// A dead letter's position in its topic.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct LetterPosition {
    partition: i32,
    offset: i64,
}

/// A request to return dead letters.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RedriveRequest {
    /// The topic that gets the records; by default the one that each letter names.
    to: Option<String>,
    /// The letters; all if omitted.
    #[serde(default)]
    range: CopyRange,
    /// Only these letters of the range. Empty chooses all.
    #[serde(default)]
    letters: Vec<LetterPosition>,
    /// The rule for keys; by default the one that the existing keys follow.
    partitioner: Option<PartitionerName>,
    /// The outcomes to accept that are otherwise refused.
    #[serde(default)]
    allow: Vec<Allowance>,
    /// Also return the letters that were returned before.
    #[serde(default)]
    again: bool,
    /// Write the records. Without this, the request counts those of its first step.
    #[serde(default)]
    execute: bool,
}

/// One step of a copy.
#[derive(Serialize, ToSchema)]
pub(super) struct CopyStep {
    /// Whether the records were written.
    executed: bool,
    /// The number of this step's records for each topic.
    records: BTreeMap<String, u64>,
    /// The number of records that earlier steps and runs have written.
    earlier_records: u64,
    /// The number of offsets that this step covered.
    scanned: u64,
    /// The number of offsets up to the end that the first step has fixed. Repeat the request until this is 0.
    remaining: u64,
    /// The number of selected records that this step could not write.
    missed: u64,
    /// The reasons for those, and other warnings.
    warnings: Vec<String>,
}

impl From<CopyError> for Problem {
    fn from(error: CopyError) -> Self {
        let status = match error {
            CopyError::Client(error) => return error.into(),
            CopyError::Registry(error) => return error.into(),
            CopyError::Unsafe(refusal) => return Self::new(StatusCode::CONFLICT, explain(&refusal)),
            CopyError::OutsideLog { .. }
            | CopyError::EmptyRange
            | CopyError::OntoItself(_)
            | CopyError::TooFewPartitions { .. } => StatusCode::BAD_REQUEST,
            CopyError::ProgressDenied { .. } | CopyError::HiddenConfiguration(_) => StatusCode::FORBIDDEN,
            CopyError::Refused { error: ref cause, .. } => Self::from((**cause).clone()).into_parts().0,
            CopyError::Stalled(_) => StatusCode::SERVICE_UNAVAILABLE,
            CopyError::OtherJob(_)
            | CopyError::ProgressTooLarge
            | CopyError::Fenced
            | CopyError::Recreated(_) => StatusCode::CONFLICT,
        };
        Self::new(status, error.to_string())
    }
}

/// Copy a range of records to another topic, a few seconds at a time
#[utoipa::path(post, path = "/api/v1/topics/{topic}/copy", tag = "records", request_body = CopyRequest, params(("topic" = String, Path)),
    responses((status = 200, body = CopyStep), Problem))]
pub(super) async fn copy_records(
    AnyCaller(caller): AnyCaller,
    Path(topic): Path<String>,
    Body(request): Body<CopyRequest>,
) -> Result<Json<CopyStep>, Problem> {
    let placement = request.placement.map(|placement| match placement {
        CopyPlacement::Key => Placement::Key,
        CopyPlacement::Partition => Placement::Partition,
    });
    let destination =
        Destination::Topic { name: request.to, placement, resets_timestamps: request.new_timestamps };
    let choices = choices(request.partitioner, &request.allow);
    Box::pin(step(&caller, topic, request.range, destination, (choices, request.again, request.execute)))
        .await
}

/// Return dead letters to their topics, a few seconds at a time
#[utoipa::path(post, path = "/api/v1/topics/{topic}/redrive", tag = "records", request_body = RedriveRequest, params(("topic" = String, Path)),
    responses((status = 200, body = CopyStep), Problem))]
pub(super) async fn redrive_records(
    AnyCaller(caller): AnyCaller,
    Path(topic): Path<String>,
    Body(request): Body<RedriveRequest>,
) -> Result<Json<CopyStep>, Problem> {
    let letters = request.letters.iter().map(|letter| (letter.partition, letter.offset)).collect();
    let destination = Destination::Origin { topic: request.to, letters };
    let choices = choices(request.partitioner, &request.allow);
    Box::pin(step(&caller, topic, request.range, destination, (choices, request.again, request.execute)))
        .await
}

async fn step(
    caller: &Caller,
    topic: String,
    range: CopyRange,
    destination: Destination,
    (choices, repeats, executed): (Choices, bool, bool),
) -> Result<Json<CopyStep>, Problem> {
    let CopyRange { partition, offset, until_offset, since, until, r#where } = range;
    if until_offset.is_some_and(|offset| offset < 0) {
        return Err(Problem::bad_request("until_offset must not be negative"));
    }
    let start = offset.map_or(Start::Beginning, Start::Offset);
    let job = Job {
        source: caller.client(),
        topic,
        range: RecordRange {
            partition,
            start,
            until_offset,
            since: since.map(Moment::At),
            until: until.map(Moment::At),
        },
        filter: r#where
            .map(|text| text.parse::<Filter>())
            .transpose()?
            .map(|filter| filter.with_decoded_like().unwrap_or(filter)),
        target: caller.client(),
        destination,
        source_registry: caller.app.external_registry.as_ref().map(|_| super::schemas::registry(caller)),
        target_registry: None,
        // The broker would change an external registry with its own rights.
        leaves_schemas: caller.app.external_registry.is_some(),
        choices,
        compression: Compression::of(Codec::Lz4),
        name: None,
        repeats,
        is_dry_run: !executed,
    };
    let permit = caller.app.chores.admit().await?;
    let clock = caller.app.env.clock.clone();
    // A task of its own ends the transaction even if the caller disconnects.
    let task = tokio::spawn(async move {
        let (_permit, deadline) = (permit, clock.monotonic() + REQUEST_TIME);
        let mut copier = Box::pin(Copier::open(job)).await?;
        let mut warnings = copier.take_warnings();
        while copier.progress().offsets_left > 0 {
            copier.step().await?;
            warnings.extend(copier.take_warnings());
            if clock.monotonic() >= deadline || warnings.len() >= WARNINGS_MAX {
                break;
            }
        }
        Ok::<_, CopyError>((copier.progress().clone(), warnings))
    });
    let (progress, warnings) =
        task.await.map_err(|error| Problem::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))??;
    Ok(Json(CopyStep {
        executed,
        records: progress.records,
        earlier_records: progress.earlier_records,
        scanned: progress.offsets_done,
        remaining: progress.offsets_left,
        missed: progress.missed,
        warnings,
    }))
}
