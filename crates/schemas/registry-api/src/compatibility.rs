//! Compatibility of a schema with earlier versions, and `/compatibility`.

use klamm_registry::{Level, Registry, Version};
use klamm_schema::{Schema, limits::REASONS_MAX};
use serde_json::json;

use crate::{
    call::{Call, version_number},
    candidate::Submitted,
    error::{Code, Result},
    host::{Action, offload},
    message::Response,
};

/// No further version is compared after this much work. The wait for other clients' jobs does not count.
const COMPARE_MS_MAX: i64 = 30_000;

/// POST /compatibility/subjects/{subject}/versions, and /{version} below it
pub(crate) async fn test(call: &Call<'_>, subject: &str, number: Option<&str>) -> Result {
    let (subject, number) = (call.subject(subject, Action::Read)?, number.map(version_number).transpose()?);
    let submitted = Submitted::parse(call.body)?;
    let registry = call.current().await?;
    let level = registry.level(&subject);
    let versions: Vec<_> = match number {
        None => registry.to_check(&subject, level).collect(),
        // A subject's first schema is compatible.
        Some(None) => registry.latest(&subject).into_iter().collect(),
        Some(Some(number)) => match registry.version(&subject, number).filter(|version| !version.deleted) {
            Some(version) => vec![version],
            None => return Err(Code::NoVersion.with(format!("Version {number} not found."))),
        },
    };
    let candidate = || {
        let candidate = submitted.candidate(call, &registry, &subject, None, false)?;
        candidate.check_as_new().map(|()| candidate)
    };
    let reasons = match offload(call.host, candidate).await {
        Ok(candidate) => reasons(call, &registry, &candidate.schema, &subject, &versions).await,
        Err(error) if error.code == Code::InvalidSchema && call.query.verbose => Ok(vec![error.message]),
        Err(error) => Err(error),
    }?;
    Ok(Response::json(&match call.query.verbose {
        true => json!({"is_compatible": reasons.is_empty(), "messages": reasons}),
        false => json!({"is_compatible": reasons.is_empty()}),
    }))
}

/// Why `new` may not follow `versions` in `subject`. Each reason names the version, and which of the two is the reader.
/// Each version is a job of its own, so that a long history does not delay other clients' jobs.
pub(crate) async fn reasons(
    call: &Call<'_>,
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
        if spent_ms > COMPARE_MS_MAX {
            return Err(Code::Unprocessable.with(format!(
                "the compatibility check reached its limit of {} s after {compared} of {} versions; delete old versions, or use a level that is not transitive",
                COMPARE_MS_MAX / 1000,
                versions.len()
            )));
        }
        let job = || -> Result<()> {
            let began_ms = call.host.now_ms();
            let old = call.parsed(registry, content)?;
            if level.is_backward() {
                let lead = format!(
                    "backward: the new schema (the reader) can't read data of version {number} (the writer)"
                );
                reasons.extend(compare(new, &old).iter().map(|why| format!("{lead}: {why}")));
            }
            if level.is_forward() {
                let lead = format!(
                    "forward: version {number} (the reader) can't read data of the new schema (the writer)"
                );
                reasons.extend(compare(&old, new).iter().map(|why| format!("{lead}: {why}")));
            }
            spent_ms += (call.host.now_ms() - began_ms).max(0);
            Ok(())
        };
        offload(call.host, job).await?;
        if reasons.len() >= REASONS_MAX {
            reasons.truncate(REASONS_MAX);
            break;
        }
    }
    Ok(reasons)
}
