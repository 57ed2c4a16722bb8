//! Checks a schema's compatibility with earlier versions, and serves the `/compatibility` routes.

use klamm_registry::{Level, Registry, Version};
use klamm_schema::{Schema, limits::INCOMPATIBILITIES_MAX};
use serde_json::json;

use crate::{
    call::{RequestContext, parse_version_number},
    candidate::SubmittedSchema,
    error::{Code, Result},
    host::{Action, offload},
    message::Response,
};

/// The time budget of one compatibility check; no further version is compared once it is used up. Time spent waiting behind other clients'
/// jobs does not count.
const CHECK_DURATION_MS_MAX: i64 = 30_000;

/// Handles `POST /compatibility/subjects/{subject}/versions` and `POST /compatibility/subjects/{subject}/versions/{version}`.
pub(crate) async fn test(call: &RequestContext<'_>, subject: &str, number: Option<&str>) -> Result {
    let (subject, number) =
        (call.authorize_subject(subject, Action::Read)?, number.map(parse_version_number).transpose()?);
    let submitted = SubmittedSchema::parse(call.body)?;
    let registry = call.caught_up_image().await?;
    let level = registry.level(&subject);
    let versions: Vec<_> = match number {
        None => registry.versions_to_check(&subject, level).collect(),
        // A subject without versions has nothing to compare with, so its first schema is always compatible.
        Some(None) => registry.latest(&subject).into_iter().collect(),
        Some(Some(number)) => match registry.version(&subject, number).filter(|version| !version.deleted) {
            Some(version) => vec![version],
            None => return Err(Code::NoVersion.with(format!("Version {number} not found."))),
        },
    };
    let candidate = || {
        let candidate = submitted.to_candidate(call, &registry, &subject, None, false)?;
        candidate.check_as_new(&registry, &subject).map(|()| candidate)
    };
    let reasons = match offload(call.host, candidate).await {
        Ok(candidate) => incompatibilities(call, &registry, &candidate.schema, &subject, &versions).await,
        Err(error) if error.code == Code::InvalidSchema && call.query.verbose => Ok(vec![error.message]),
        Err(error) => Err(error),
    }?;
    Ok(Response::json(&match call.query.verbose {
        true => json!({"is_compatible": reasons.is_empty(), "messages": reasons}),
        false => json!({"is_compatible": reasons.is_empty()}),
    }))
}

/// Returns the reasons why the schema `new` is incompatible with `versions` of `subject`, or an empty list if it is compatible. Each reason
/// names the version, and which of the two schemas is the reader. Each version is compared in a separate offloaded job, so that a long
/// history does not delay other clients' jobs.
pub(crate) async fn incompatibilities(
    call: &RequestContext<'_>,
    registry: &Registry,
    new: &Schema,
    subject: &str,
    versions: &[&Version],
) -> Result<Vec<String>> {
    let (level, mut reasons) = (registry.level(subject), Vec::new());
    let compare = match registry.lenient(subject) {
        Some(true) => Schema::incompatibilities_lenient,
        _ => Schema::incompatibilities,
    };
    if level == Level::None {
        return Ok(reasons);
    }
    let mut spent_ms = 0;
    for (compared, Version { number, content, .. }) in versions.iter().enumerate() {
        if spent_ms > CHECK_DURATION_MS_MAX {
            return Err(Code::Unprocessable.with(format!(
                "the compatibility check reached its limit of {} s after {compared} of {} versions; delete old versions, or use a level that is not transitive",
                CHECK_DURATION_MS_MAX / 1000,
                versions.len()
            )));
        }
        let job = || -> Result<()> {
            let started_ms = call.host.now_ms();
            let old = call.parse_authorized(registry, content)?;
            if level.is_backward() {
                let prefix = format!(
                    "backward: the new schema (the reader) can't read data of version {number} (the writer)"
                );
                reasons.extend(compare(new, &old).iter().map(|reason| format!("{prefix}: {reason}")));
            }
            if level.is_forward() {
                let prefix = format!(
                    "forward: version {number} (the reader) can't read data of the new schema (the writer)"
                );
                reasons.extend(compare(&old, new).iter().map(|reason| format!("{prefix}: {reason}")));
            }
            spent_ms += (call.host.now_ms() - started_ms).max(0);
            Ok(())
        };
        offload(call.host, job).await?;
        if reasons.len() >= INCOMPATIBILITIES_MAX {
            reasons.truncate(INCOMPATIBILITIES_MAX);
            break;
        }
    }
    Ok(reasons)
}
