//! `/subjects`: the routes that only read.

use std::collections::BTreeSet;

use klamm_registry::{Registry, Version};
use serde_json::Value;

use crate::{
    call::{Call, find_version, version_number},
    candidate::Submitted,
    error::{Code, Error, Result},
    host::{Action, offload},
    message::Response,
    view::View,
};

/// GET /subjects
pub(crate) async fn list(call: &Call<'_>) -> Result {
    let registry = call.current().await?;
    klamm_env::busy(|| {
        let subjects =
            call.listed(&registry, ":*:").into_iter().filter(|(_, is_live)| call.query.lists(!is_live));
        Ok(Response::json(&call.query.page(subjects.map(|(name, _)| name))))
    })
}

/// GET /subjects/{subject}/versions
pub(crate) async fn versions(call: &Call<'_>, subject: &str) -> Result {
    let (subject, query) = (call.subject(subject, Action::Read)?, &call.query);
    let registry = call.current().await?;
    require_subject(&registry, &subject, query.deleted || query.deleted_only || query.deleted_as_negative)?;
    let numbers = registry.versions(&subject).filter_map(|version| match query.deleted_as_negative {
        true => Some(if version.deleted { -version.number } else { version.number }),
        false => query.lists(version.deleted).then_some(version.number),
    });
    Ok(Response::json(&query.page(numbers)))
}

/// GET /subjects/{subject}/versions/{version}, and /schema below it
pub(crate) async fn version(call: &Call<'_>, subject: &str, number: &str, only_text: bool) -> Result {
    let (subject, number) = (call.subject(subject, Action::Read)?, version_number(number)?);
    let registry = call.current().await?;
    let version = find_version(&registry, &subject, number, call.query.deleted)?;
    Ok(View::of_version(call, &registry, &subject, version)?.respond(only_text))
}

/// GET /subjects/{subject}/versions/{version}/referencedby
pub(crate) async fn referenced_by(call: &Call<'_>, subject: &str, number: &str) -> Result {
    let (subject, number) = (call.subject(subject, Action::Read)?, version_number(number)?);
    let registry = call.current().await?;
    let referrers = registry.referrers(&subject, find_version(&registry, &subject, number, true)?.number);
    let listed = referrers.filter(|(name, by)| call.query.lists(by.deleted) && call.may_read(name));
    Ok(Response::json(&call.query.page(listed.map(|(_, by)| by.id).collect::<BTreeSet<_>>())))
}

/// POST /subjects/{subject}
pub(crate) async fn look_up(call: &Call<'_>, subject: &str) -> Result {
    let (subject, deleted) = (call.subject(subject, Action::Read)?, call.query.deleted);
    let submitted = Submitted::parse(call.body)?;
    let registry = call.current().await?;
    require_subject(&registry, &subject, deleted)?;
    let candidate = offload(call.host, || {
        submitted.candidate(call, &registry, &subject, registry.latest(&subject), true)
    })
    .await?;
    let find = |deleted: bool| {
        let newest =
            |guid: &_| registry.uses_by(*guid, &subject).filter(|found| found.deleted == deleted).last();
        registry.version(&subject, candidate.matches.iter().find_map(newest)?.version)
    };
    respond(call, &registry, &subject, find(false).or_else(|| find(true).filter(|_| deleted)))
}

/// GET /subjects/{subject}/metadata: the newest version whose metadata have all the given properties.
pub(crate) async fn with_metadata(call: &Call<'_>, subject: &str) -> Result {
    let (subject, query) = (call.subject(subject, Action::Read)?, &call.query);
    if query.keys.len() != query.values.len() {
        return Err(Code::BadRequest.with("each parameter 'key' needs a parameter 'value'"));
    }
    let registry = call.current().await?;
    require_subject(&registry, &subject, query.deleted)?;
    let has_properties = |version: &&Version| {
        let metadata =
            version.content.metadata.as_deref().and_then(|json| serde_json::from_str::<Value>(json).ok());
        let mut wanted = query.keys.iter().zip(&query.values);
        metadata.is_some_and(|metadata| wanted.all(|(key, value)| metadata["properties"][&**key] == **value))
    };
    let found =
        registry.versions(&subject).filter(|version| query.lists(version.deleted)).rfind(has_properties);
    respond(call, &registry, &subject, found)
}

fn require_subject(registry: &Registry, subject: &str, deleted: bool) -> Result<()> {
    if registry.has_subject(subject, deleted) { Ok(()) } else { Err(Error::no_subject(subject)) }
}

fn respond(call: &Call, registry: &Registry, subject: &str, found: Option<&Version>) -> Result {
    let version = found.ok_or_else(|| Code::NoSchema.with("Schema not found"))?;
    Ok(View::of_version(call, registry, subject, version)?.respond(false))
}
