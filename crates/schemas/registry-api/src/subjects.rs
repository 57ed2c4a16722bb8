//! The read-only routes under `/subjects`.

use std::collections::BTreeSet;

use klamm_registry::{Registry, Version};
use serde_json::Value;

use crate::{
    call::{RequestContext, find_version, parse_version_number},
    candidate::SubmittedSchema,
    equivalents::{Equivalent, find_equivalent},
    error::{Code, Error, Result},
    host::{Action, offload},
    message::Response,
    view::SchemaResponse,
};

/// GET /subjects
pub(crate) async fn list(call: &RequestContext<'_>) -> Result {
    let registry = call.caught_up_image().await?;
    klamm_env::busy(|| {
        let subjects = call
            .list_subjects(&registry, ":*:")
            .into_iter()
            .filter(|(_, is_live)| call.query.includes(!is_live));
        Ok(Response::json(&call.query.page(subjects.map(|(name, _)| name))))
    })
}

/// GET /subjects/{subject}/versions
pub(crate) async fn versions(call: &RequestContext<'_>, subject: &str) -> Result {
    let (subject, query) = (call.authorize_subject(subject, Action::Read)?, &call.query);
    let registry = call.caught_up_image().await?;
    require_subject(&registry, &subject, query.deleted || query.deleted_only || query.deleted_as_negative)?;
    let numbers = registry.versions(&subject).filter_map(|version| match query.deleted_as_negative {
        true => Some(if version.deleted { -version.number } else { version.number }),
        false => query.includes(version.deleted).then_some(version.number),
    });
    Ok(Response::json(&query.page(numbers)))
}

/// Handles `GET /subjects/{subject}/versions/{version}`, or its `/schema` route if `only_text` is true.
pub(crate) async fn version(
    call: &RequestContext<'_>,
    subject: &str,
    number: &str,
    only_text: bool,
) -> Result {
    let (subject, number) = (call.authorize_subject(subject, Action::Read)?, parse_version_number(number)?);
    let registry = call.caught_up_image().await?;
    let version = find_version(&registry, &subject, number, call.query.deleted)?;
    Ok(SchemaResponse::from_version(call, &registry, &subject, version)?.respond(only_text))
}

/// GET /subjects/{subject}/versions/{version}/referencedby
pub(crate) async fn referenced_by(call: &RequestContext<'_>, subject: &str, number: &str) -> Result {
    let (subject, number) = (call.authorize_subject(subject, Action::Read)?, parse_version_number(number)?);
    let registry = call.caught_up_image().await?;
    let referrers = registry.referrers(&subject, find_version(&registry, &subject, number, true)?.number);
    let listed =
        referrers.filter(|(name, referrer)| call.query.includes(referrer.deleted) && call.may_read(name));
    Ok(Response::json(&call.query.page(listed.map(|(_, referrer)| referrer.id).collect::<BTreeSet<_>>())))
}

/// POST /subjects/{subject}
pub(crate) async fn look_up_schema(call: &RequestContext<'_>, subject: &str) -> Result {
    let (subject, deleted) = (call.authorize_subject(subject, Action::Read)?, call.query.deleted);
    let submitted = SubmittedSchema::parse(call.body)?;
    let registry = call.caught_up_image().await?;
    require_subject(&registry, &subject, deleted)?;
    let candidate = offload(call.host, || {
        submitted.to_candidate(call, &registry, &subject, registry.latest(&subject), true)
    })
    .await?;
    let mut unreadable = None;
    for is_deleted in [false, true].into_iter().filter(|is_deleted| deleted || !is_deleted) {
        let newest = |guid: &_| {
            registry.uses_in_subject(*guid, &subject).filter(|found| found.deleted == is_deleted).last()
        };
        if let Some(found) = candidate.matches.iter().find_map(newest) {
            return respond(call, &registry, &subject, registry.version(&subject, found.version));
        }
        let versions = registry.versions(&subject).rev().filter(|version| version.deleted == is_deleted);
        match find_equivalent(call, &registry, &candidate, versions).await? {
            Equivalent::Found(version) => return respond(call, &registry, &subject, Some(version)),
            Equivalent::Unreadable(version) => unreadable = Some(version),
            Equivalent::Missing => {}
        }
    }
    // The schema may be a version that the caller may not compare it with, so "not found" would mislead.
    if let Some(version) = unreadable {
        call.require_readable_references(&registry, &version.content.references)?;
    }
    respond(call, &registry, &subject, None)
}

/// Handles `GET /subjects/{subject}/metadata`, which returns the newest version whose metadata has all the given properties.
pub(crate) async fn get_version_by_metadata(call: &RequestContext<'_>, subject: &str) -> Result {
    let (subject, query) = (call.authorize_subject(subject, Action::Read)?, &call.query);
    if query.keys.len() != query.values.len() {
        return Err(Code::BadRequest.with("each parameter 'key' needs a parameter 'value'"));
    }
    let registry = call.caught_up_image().await?;
    require_subject(&registry, &subject, query.deleted)?;
    let has_properties = |version: &&Version| {
        let metadata =
            version.content.metadata.as_deref().and_then(|json| serde_json::from_str::<Value>(json).ok());
        let mut required = query.keys.iter().zip(&query.values);
        metadata
            .is_some_and(|metadata| required.all(|(key, value)| metadata["properties"][&**key] == **value))
    };
    let found =
        registry.versions(&subject).filter(|version| query.includes(version.deleted)).rfind(has_properties);
    respond(call, &registry, &subject, found)
}

fn require_subject(registry: &Registry, subject: &str, include_deleted: bool) -> Result<()> {
    if registry.has_subject(subject, include_deleted) { Ok(()) } else { Err(Error::no_subject(subject)) }
}

fn respond(call: &RequestContext, registry: &Registry, subject: &str, found: Option<&Version>) -> Result {
    let version = found.ok_or_else(|| Code::NoSchema.with("Schema not found"))?;
    Ok(SchemaResponse::from_version(call, registry, subject, version)?.respond(false))
}
