//! The `/schemas` routes, which look up schemas by id and by GUID. An id is looked up in the context of the `subject` parameter, or else of
//! the path prefix. If the subject is given without a context and does not use the id, subjects with the same name in other contexts are
//! searched before the rest of the default context.

use std::collections::BTreeSet;

use klamm_registry::{Guid, Registry, SchemaUse, names};
use serde_json::json;

use crate::{
    call::RequestContext,
    error::{Code, Error, Result},
    host::Action,
    message::Response,
    view::SchemaResponse,
};

/// The maximum total size of the schemas in one listing. A listing repeats a schema for each version that uses it, so it can be far larger
/// than the registry.
const LISTING_BYTES_MAX: u64 = 256 << 20;

/// GET /schemas
pub(crate) async fn list(call: &RequestContext<'_>) -> Result {
    let registry = call.caught_up_image().await?;
    klamm_env::busy(|| {
        let subjects = call.list_subjects(&registry, "");
        let versions = subjects.iter().flat_map(|(subject, _)| {
            let listed = || registry.versions(subject).filter(|version| call.query.includes(version.deleted));
            let first = listed().next_back().filter(|_| call.query.latest_only).map_or(0, |last| last.number);
            listed().filter(move |version| version.number >= first).map(move |version| (subject, version))
        });
        let page = call.query.page(versions);
        let mut bytes = page.iter().map(|(_, version)| version.content.bytes() as u64).sum::<u64>();
        check_listing_size(bytes)?;
        let mut views = Vec::new();
        for (subject, version) in page {
            let view = SchemaResponse::from_version(call, &registry, subject, version)?;
            // A resolved schema can be far larger than the stored one.
            bytes += view.schema.len().saturating_sub(version.content.text.len()) as u64;
            check_listing_size(bytes)?;
            views.push(view);
        }
        Ok(Response::json(&views))
    })
}

fn check_listing_size(bytes: u64) -> Result<()> {
    if bytes > LISTING_BYTES_MAX {
        return Err(Code::BadRequest.with(format!(
            "the listed schemas have more than {LISTING_BYTES_MAX} bytes; read them in pages, with 'offset' and 'limit'"
        )));
    }
    Ok(())
}

/// Handles `GET /schemas/ids/{id}`, or `GET /schemas/ids/{id}/schema` if `only_text` is true.
pub(crate) async fn get_by_id(call: &RequestContext<'_>, id: &str, only_text: bool) -> Result {
    let (scope, id) = (lookup_scope(call), parse_id(id)?);
    let (context, name) = names::split(&scope);
    let searches_all_contexts =
        call.prefix.is_none() && !name.is_empty() && call.query.subject.as_deref() == Some(name);
    let respond = |registry: &Registry, found: SchemaUse| {
        let (context, own_name) = names::split(found.subject);
        let content = registry.guid_of(context, id).and_then(|guid| registry.content(&guid));
        let mut view = SchemaResponse::from_content(
            call,
            registry,
            context,
            id,
            content.ok_or_else(|| not_found_or_denied(call, None, id))?,
        )?;
        (view.subject, view.version) = (own_name == name).then_some((found.subject, found.version)).unzip();
        view.max_id = call.query.fetch_max_id.then(|| registry.highest_assigned_id(context));
        Ok(view.respond(only_text))
    };
    let find = |registry: &Registry, is_caught_up: bool| {
        let in_subject = |subject: &str| {
            let guid = registry.guid_of(names::split(subject).0, id)?;
            let found = registry.uses_in_subject(guid, subject).filter(|found| found.id == id).last()?;
            call.may_read(subject).then(|| respond(registry, found))
        };
        if !name.is_empty()
            && let Some(response) = in_subject(&scope)
        {
            return Some(response);
        }
        for other in
            registry.contexts().take_while(|_| searches_all_contexts).filter(|other| !other.is_empty())
        {
            // A lagging image may miss a match in a context that takes precedence, so catch up before searching other contexts.
            if !is_caught_up {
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
    let registry = call.caught_up_image().await?;
    find(&registry, true)
        .unwrap_or_else(|| Err(not_found_or_denied(call, uses_of_id(&registry, context, id).next(), id)))
}

/// GET /schemas/ids/{id}/subjects and /schemas/ids/{id}/versions
pub(crate) async fn uses(call: &RequestContext<'_>, id: &str, only_subjects: bool) -> Result {
    let (scope, id) = (lookup_scope(call), parse_id(id)?);
    let registry = call.caught_up_image().await?;
    let all = || uses_of_id(&registry, names::split(&scope).0, id);
    let mut found: Vec<_> = all().filter(|found| call.may_read(found.subject)).collect();
    if found.is_empty() {
        return Err(not_found_or_denied(call, all().next(), id));
    }
    found.retain(|found| call.query.includes(found.deleted));
    if only_subjects {
        found.dedup_by_key(|found| found.subject);
        return Ok(Response::json(&call.query.page(found.iter().map(|found| found.subject))));
    }
    let versions = found.iter().map(|found| json!({"subject": found.subject, "version": found.version}));
    Ok(Response::json(&call.query.page(versions)))
}

/// GET /schemas/guids/{guid}
pub(crate) async fn get_by_guid(call: &RequestContext<'_>, text: &str) -> Result {
    let guid = parse_guid(text)?;
    let find = |registry: &Registry| {
        let own = registry.resolve_guid(guid);
        let found = registry.uses(own).find(|found| call.may_read(found.subject))?;
        let view = SchemaResponse::from_content(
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
    let registry = call.caught_up_image().await?;
    find(&registry).unwrap_or_else(|| {
        Err(not_found_or_denied(call, registry.uses(registry.resolve_guid(guid)).next(), text))
    })
}

/// GET /schemas/guids/{guid}/ids
pub(crate) async fn ids_of_guid(call: &RequestContext<'_>, text: &str) -> Result {
    let guid = parse_guid(text)?;
    let registry = call.caught_up_image().await?;
    let guid = registry.resolve_guid(guid);
    let readable = registry.uses(guid).filter(|found| call.may_read(found.subject));
    let ids: BTreeSet<_> =
        readable.map(|found| (context_name(names::split(found.subject).0), found.id)).collect();
    if ids.is_empty() {
        return Err(not_found_or_denied(call, registry.uses(guid).next(), text));
    }
    Ok(Response::json(
        &call.query.page(ids.iter().map(|(context, id)| json!({"context": context, "id": id}))),
    ))
}

/// Returns a context's name as it appears in responses: `.` for the default context, or `.name`.
pub(crate) fn context_name(context: &str) -> &str {
    if context.is_empty() { "." } else { context.trim_matches(':') }
}

fn lookup_scope(call: &RequestContext) -> String {
    match &call.query.subject {
        Some(subject) => names::qualify(call.context(), subject),
        None => call.context().to_owned(),
    }
}

fn uses_of_id<'a>(registry: &'a Registry, context: &'a str, id: i32) -> impl Iterator<Item = SchemaUse<'a>> {
    let uses =
        registry.guid_of(context, id).into_iter().flat_map(|guid| registry.uses_in_context(guid, context));
    uses.filter(move |found| found.id == id)
}

fn parse_id(text: &str) -> Result<i32> {
    text.parse().map_err(|_| Code::NoRoute.with(format!("'{text:.50}' is not a schema id")))
}

fn parse_guid(text: &str) -> Result<Guid> {
    let guid = text.parse::<klamm_schema::Guid>();
    guid.map(|guid| guid.0)
        .map_err(|error| Code::NoSchema.with(format!("Schema {text:.50} not found: {error}")))
}

/// Returns the error for a schema that cannot be served. It is a denial if `hidden` holds a version that uses the schema and that the
/// caller may not read, and "not found" otherwise.
fn not_found_or_denied(
    call: &RequestContext,
    hidden: Option<SchemaUse>,
    id: impl std::fmt::Display,
) -> Error {
    let Some(hidden) = hidden else { return Code::NoSchema.with(format!("Schema {id} not found")) };
    // Discard the denial reason that the host returns: it names the hidden subject, which only the audit log may show.
    call.host.deny(Action::Read, Some(names::split(hidden.subject).1));
    Code::Denied.with(format!("schema {id} needs the right to read a subject that has it"))
}
