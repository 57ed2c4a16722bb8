//! Searches a subject for a version that is equivalent to a submitted schema, but has another fingerprint.
//!
//! As in Confluent's registry, a version is equivalent if it has the same lookup key, metadata and rules, and the request has either the
//! same references or none. The hashes of a stored schema are cached, so a search parses only the versions that it has not seen before.

use std::sync::Arc;

use klamm_registry::{Content, Format, Registry, Version};

use crate::{
    call::RequestContext,
    candidate::{COMPARED_VERSIONS_MAX, CandidateSchema},
    error::{Code, Result},
    host::offload,
    identity::{Contract, Identity, SchemaHash},
    references::find_unreadable_subject,
};

/// The time that one search may spend on parsing versions. The cache keeps their hashes, so a retry continues where it stopped.
const SEARCH_DURATION_MS_MAX: i64 = 30_000;

pub(crate) enum Equivalent<'a> {
    Found(&'a Version),
    Missing,
    /// No compared version matches. This one was not compared, because the caller may not read its references.
    Unreadable(&'a Version),
}

/// One form of the submitted schema, with its hashes.
struct Wanted<'a> {
    content: &'a Content,
    schema: SchemaHash,
    contract: Contract,
}

/// Searches `versions`, which are ordered newest first. A match for an earlier one of the candidate's forms takes precedence.
pub(crate) async fn find_equivalent<'a>(
    call: &RequestContext<'_>,
    registry: &Registry,
    candidate: &CandidateSchema,
    versions: impl Iterator<Item = &'a Version>,
) -> Result<Equivalent<'a>> {
    let is_comparable =
        |version: &&Version| candidate.forms.iter().any(|form| may_match(&form.content, &version.content));
    let versions: Vec<_> = versions.take(COMPARED_VERSIONS_MAX).filter(is_comparable).collect();
    if versions.is_empty() {
        return Ok(Equivalent::Missing);
    }
    let (wanted, (readable, unreadable)) = offload(call.host, || {
        let is_readable = |version: &&Version| {
            find_unreadable_subject(registry, &version.content.references, &|name| call.may_read(name))
                .is_none()
        };
        (hash_forms(candidate), versions.into_iter().partition::<Vec<_>, _>(is_readable))
    })
    .await;
    let (mut best, mut spent_ms) = (None, 0);
    for version in readable {
        let identity =
            identity_of(call, registry, &version.content, candidate.is_normalized, &mut spent_ms).await?;
        let matches = |wanted: &Wanted| {
            may_match(wanted.content, &version.content)
                && identity.schema == Some(wanted.schema)
                && wanted.contract.matches(&identity.contract, version.number)
        };
        match wanted.iter().position(matches) {
            Some(0) => return Ok(Equivalent::Found(version)),
            Some(rank) if best.is_none_or(|(best_rank, _)| rank < best_rank) => best = Some((rank, version)),
            _ => {}
        }
    }
    Ok(match (best, unreadable.first()) {
        (Some((_, version)), _) => Equivalent::Found(version),
        (None, Some(version)) => Equivalent::Unreadable(version),
        (None, None) => Equivalent::Missing,
    })
}

/// Returns whether two contents can be equivalent despite different fingerprints. It parses nothing.
fn may_match(submitted: &Content, stored: &Content) -> bool {
    if submitted.format != stored.format {
        return false;
    }
    if submitted.references != stored.references {
        return submitted.references.is_empty();
    }
    // With the same references, an Avro schema's fingerprint is as tolerant as its lookup key.
    let has_contract = |content: &Content| content.metadata.is_some() || content.rule_set.is_some();
    stored.format != Format::Avro || has_contract(submitted) || has_contract(stored)
}

fn hash_forms(candidate: &CandidateSchema) -> Vec<Wanted<'_>> {
    let mut wanted = Vec::new();
    for forms in candidate.forms.chunk_by(|one, next| Arc::ptr_eq(&one.schema, &next.schema)) {
        let Some(schema) = SchemaHash::of(&forms[0].schema, candidate.is_normalized) else { continue };
        wanted.extend(forms.iter().map(|form| Wanted {
            content: &form.content,
            schema,
            contract: Contract::of(&form.content),
        }));
    }
    wanted
}

/// Returns the hashes of a stored schema. Each cache miss is a separate offloaded job, whose time is added to `spent_ms`.
async fn identity_of(
    call: &RequestContext<'_>,
    registry: &Registry,
    content: &Content,
    normalize: bool,
    spent_ms: &mut i64,
) -> Result<Identity> {
    if let Some(identity) = call.host.schemas().cached_identity(content, normalize) {
        return Ok(identity);
    }
    if *spent_ms > SEARCH_DURATION_MS_MAX {
        return Err(Code::Timeout.with(format!(
            "the search among the subject's versions reached its limit of {} s; try again to continue it",
            SEARCH_DURATION_MS_MAX / 1000
        )));
    }
    let job = || {
        let started_ms = call.host.now_ms();
        let identity = call.host.schemas().compute_identity(registry, content, normalize);
        *spent_ms += (call.host.now_ms() - started_ms).max(0);
        identity
    };
    Ok(offload(call.host, job).await)
}
