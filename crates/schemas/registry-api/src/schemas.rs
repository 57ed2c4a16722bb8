//! `/schemas`: schemas by id and by GUID. An id is looked up in the context of the parameter `subject`, or of the path's prefix. If a
//! subject names no context and lacks the id, one of that name in another context goes before the rest of the default context.

use std::collections::BTreeSet;

use klamm_registry::{Guid, Registry, Use, names};
use serde_json::json;

use crate::{
    call::Call,
    error::{Code, Error, Result},
    host::Action,
    message::Response,
    view::View,
};

/// The bytes of the schemas in one listing. It repeats a schema for each of its versions, so it can be far larger than the registry.
const LISTED_BYTES_MAX: u64 = 256 << 20;

/// GET /schemas
pub(crate) async fn list(call: &Call<'_>) -> Result {
    let registry = call.current().await?;
    klamm_env::busy(|| {
        let subjects = call.listed(&registry, "");
        let versions = subjects.iter().flat_map(|(subject, _)| {
            let listed = || registry.versions(subject).filter(|version| call.query.lists(version.deleted));
            let first = listed().next_back().filter(|_| call.query.latest_only).map_or(0, |last| last.number);
            listed().filter(move |version| version.number >= first).map(move |version| (subject, version))
        });
        let page = call.query.page(versions);
        if page.iter().map(|(_, version)| version.content.bytes() as u64).sum::<u64>() > LISTED_BYTES_MAX {
            return Err(Code::BadRequest.with(format!(
                "the listed schemas have more than {LISTED_BYTES_MAX} bytes; read them in pages, with 'offset' and 'limit'"
            )));
        }
        let views =
            page.into_iter().map(|(subject, version)| View::of_version(call, &registry, subject, version));
        Ok(Response::json(&views.collect::<Result<Vec<_>>>()?))
    })
}

/// GET /schemas/ids/{id}, and /schema below it
pub(crate) async fn by_id(call: &Call<'_>, id: &str, only_text: bool) -> Result {
    let (scope, id) = (scope(call), parse_id(id)?);
    let (context, name) = names::split(&scope);
    let is_open = call.prefix.is_none() && !name.is_empty() && call.query.subject.as_deref() == Some(name);
    let respond = |registry: &Registry, found: Use| {
        let (context, own_name) = names::split(found.subject);
        let content = registry.guid_of(context, id).and_then(|guid| registry.content(&guid));
        let mut view =
            View::of_content(call, registry, context, id, content.ok_or_else(|| missing(call, None, id))?)?;
        (view.subject, view.version) = (own_name == name).then_some((found.subject, found.version)).unzip();
        view.max_id = call.query.fetch_max_id.then(|| registry.id_max(context));
        Ok(view.respond(only_text))
    };
    let find = |registry: &Registry, is_current: bool| {
        let in_subject = |subject: &str| {
            let guid = registry.guid_of(names::split(subject).0, id)?;
            let found = registry.uses_by(guid, subject).filter(|found| found.id == id).last()?;
            call.may_read(subject).then(|| respond(registry, found))
        };
        if !name.is_empty()
            && let Some(response) = in_subject(&scope)
        {
            return Some(response);
        }
        for other in registry.contexts().take_while(|_| is_open).filter(|other| !other.is_empty()) {
            // A lagging image can't tell which context goes first.
            if !is_current {
                return None;
            }
            if let Some(response) = in_subject(&format!("{other}{name}")) {
                return Some(response);
            }
        }
        let found = uses_of_id(registry, context, id).find(|found| call.may_read(found.subject))?;
        Some(respond(registry, found))
    };
    if !call.query.fetch_max_id
        && let Some(response) = find(&call.host.registry(), false)
    {
        return response;
    }
    let registry = call.current().await?;
    find(&registry, true).unwrap_or_else(|| Err(missing(call, uses_of_id(&registry, context, id).next(), id)))
}

/// GET /schemas/ids/{id}/subjects and /schemas/ids/{id}/versions
pub(crate) async fn uses(call: &Call<'_>, id: &str, only_subjects: bool) -> Result {
    let (scope, id) = (scope(call), parse_id(id)?);
    let registry = call.current().await?;
    let all = || uses_of_id(&registry, names::split(&scope).0, id);
    let mut found: Vec<_> = all().filter(|found| call.may_read(found.subject)).collect();
    if found.is_empty() {
        return Err(missing(call, all().next(), id));
    }
    found.retain(|found| call.query.lists(found.deleted));
    if only_subjects {
        found.dedup_by_key(|found| found.subject);
        return Ok(Response::json(&call.query.page(found.iter().map(|found| found.subject))));
    }
    let versions = found.iter().map(|found| json!({"subject": found.subject, "version": found.version}));
    Ok(Response::json(&call.query.page(versions)))
}

/// GET /schemas/guids/{guid}
pub(crate) async fn by_guid(call: &Call<'_>, written: &str) -> Result {
    let guid = parse_guid(written)?;
    let find = |registry: &Registry| {
        let own = registry.own_guid(guid);
        let found = registry.uses(own).find(|found| call.may_read(found.subject))?;
        let view = View::of_content(
            call,
            registry,
            names::split(found.subject).0,
            found.id,
            registry.content(&own)?,
        );
        Some(view.map(|mut view| {
            view.guid = guid;
            view.respond(false)
        }))
    };
    if let Some(response) = find(&call.host.registry()) {
        return response;
    }
    let registry = call.current().await?;
    find(&registry)
        .unwrap_or_else(|| Err(missing(call, registry.uses(registry.own_guid(guid)).next(), written)))
}

/// GET /schemas/guids/{guid}/ids
pub(crate) async fn ids_of_guid(call: &Call<'_>, written: &str) -> Result {
    let guid = parse_guid(written)?;
    let registry = call.current().await?;
    let guid = registry.own_guid(guid);
    let readable = registry.uses(guid).filter(|found| call.may_read(found.subject));
    let ids: BTreeSet<_> =
        readable.map(|found| (context_name(names::split(found.subject).0), found.id)).collect();
    if ids.is_empty() {
        return Err(missing(call, registry.uses(guid).next(), written));
    }
    Ok(Response::json(
        &call.query.page(ids.iter().map(|(context, id)| json!({"context": context, "id": id}))),
    ))
}

/// A context as responses name it: `.` or `.name`.
pub(crate) fn context_name(context: &str) -> &str {
    if context.is_empty() { "." } else { context.trim_matches(':') }
}

fn scope(call: &Call) -> String {
    match &call.query.subject {
        Some(subject) => names::qualify(call.context(), subject),
        None => call.context().to_owned(),
    }
}

fn uses_of_id<'a>(registry: &'a Registry, context: &'a str, id: i32) -> impl Iterator<Item = Use<'a>> {
    let uses = registry.guid_of(context, id).into_iter().flat_map(|guid| registry.uses_in(guid, context));
    uses.filter(move |found| found.id == id)
}

fn parse_id(written: &str) -> Result<i32> {
    written.parse().map_err(|_| Code::NoRoute.with(format!("'{written:.50}' is no schema id")))
}

fn parse_guid(written: &str) -> Result<Guid> {
    let guid = written.parse::<klamm_schema::Guid>();
    guid.map(|guid| guid.0)
        .map_err(|why| Code::NoSchema.with(format!("Schema {written:.50} not found: {why}")))
}

/// The error for a schema that the caller can't have. `hidden` is a version with it that the caller may not read.
fn missing(call: &Call, hidden: Option<Use>, id: impl std::fmt::Display) -> Error {
    let Some(hidden) = hidden else { return Code::NoSchema.with(format!("Schema {id} not found")) };
    // The host's reason names the subject, which is for the audit line only.
    call.host.deny(Action::Read, Some(names::split(hidden.subject).1));
    Code::Denied.with(format!("schema {id} needs the right to read a subject that has it"))
}
