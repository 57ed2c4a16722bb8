//! Decodes keys and values for a fetch's filter, with the schemas that the client may read.
//!
//! Contract: a payload stays undecoded only if it does not fit its schema, or the filter does without. If the registry lacks a schema or
//! can't be reached, or the client may not read a schema whose fields it asks for, the read fails. So no client gets past such a record.

use std::{borrow::Cow, collections::VecDeque, sync::Arc, time::Duration};

use klamm_filter::{EncodedPayload, NotReady, PayloadDecoder, compact_json};
use klamm_model::TopicId;
use klamm_protocol::{ErrorCode, Uuid};
use klamm_registry::{Registry, names};
use klamm_registry_api::{LoadError, may_read_references};
use klamm_schema::{FramedPayload, Schema, SchemaId, SchemaType, Side};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::{
    FetchService, Operation,
    fetch::client_filter::FetchFilter,
    registry::external::{ExternalRegistry, SchemaLookupError, acl_resource_of_subject},
    request::context::{Incoming, Routed},
};

/// An offloaded job decodes no further record after this time. A record's size says little about its cost.
const TIME_SLICE: Duration = Duration::from_millis(10);
/// The time for which a fetch waits for the registry.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of lookup results that a read retains.
const CACHED_LOOKUPS_MAX: usize = 32;
/// The time after which a connection's rights to the schemas of an external registry are checked again.
const EXTERNAL_RIGHTS_TTL: Duration = Duration::from_secs(10);

type Lookup = Result<Arc<Schema>, SchemaLookupError>;

/// The reason why a filter can't tell whether a record matches.
#[derive(Debug, Clone, Copy)]
pub(super) enum SchemaFailure {
    /// The registry can't be reached, or lacks the schema.
    Unavailable,
    /// The client may not read the record's schema.
    Denied,
}

impl SchemaFailure {
    /// Returns the partition's error code. Fetch has none for schemas, so these are codes that all clients retry or report.
    pub(super) fn error_code(self) -> ErrorCode {
        match self {
            Self::Unavailable => ErrorCode::REPLICA_NOT_AVAILABLE,
            Self::Denied => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        }
    }
}

/// Decodes the payloads of one fetch.
pub(super) struct SchemaDecoder<'a> {
    incoming: &'a Routed<'a, FetchService>,
    /// The prefix of the context that the filter names, such as `:.east:`.
    context: Option<String>,
    filter: &'a FetchFilter,
    state: Mutex<DecoderState>,
}

#[derive(Default)]
struct DecoderState {
    /// The name of the topic that is being read.
    topic: String,
    lookups: VecDeque<(Side, SchemaId, Lookup)>,
    /// Whether the metadata image has caught up with the registry since the records were read.
    is_current: bool,
    /// Whether the registry has failed. The fetch's other partitions then don't wait for it again.
    is_unavailable: bool,
    slice_end: Duration,
    /// The reason why the last step ended, if that was not its time slice.
    obstacle: Option<Obstacle>,
    /// The time up to which [`SchemaDecoder::take_elapsed`] has reported.
    reported_until: Duration,
}

enum Obstacle {
    MissingSchema(Side, SchemaId),
    /// The registry has no usable schema under the id. A mirror or an import may still bring it.
    UnknownSchema(String),
    Denied,
}

impl<'a> SchemaDecoder<'a> {
    pub(super) fn new(filter: &'a FetchFilter, incoming: &'a Routed<'a, FetchService>) -> Self {
        let prefix = |name: &str| if name.is_empty() { String::new() } else { format!(":.{name}:") };
        Self {
            incoming,
            context: filter.filter.schema_context().map(prefix),
            filter,
            state: Mutex::default(),
        }
    }

    /// Prepares for records of `topic` that were just read. Their schemas may be newer than all earlier lookups.
    pub(super) fn start_records(&self, topic: TopicId) {
        let topic = self.incoming.service.metadata.topic("", Uuid(topic.0));
        let name = topic.as_ref().map_or("", |topic| topic.name.as_str());
        let state = &mut *self.state.lock();
        state.lookups.retain(|(.., lookup)| lookup.is_ok() && state.topic == name);
        name.clone_into(&mut state.topic);
        (state.is_current, state.reported_until) = (false, self.now());
    }

    /// Starts the time slice of an offloaded job.
    pub(super) fn start_slice(&self) {
        let mut state = self.state.lock();
        (state.slice_end, state.obstacle) = (self.now() + TIME_SLICE, None);
    }

    /// Whether the job should start another batch. The work on a small batch is lost if the slice ends in its middle.
    pub(super) fn has_time_for_batch(&self) -> bool {
        self.now() + TIME_SLICE / 2 < self.state.lock().slice_end
    }

    /// Returns the time since the last call, or since [`Self::start_records`].
    pub(super) fn take_elapsed(&self) -> Duration {
        let now = self.now();
        now.saturating_sub(std::mem::replace(&mut self.state.lock().reported_until, now))
    }

    /// Waits for the schema that the filter's last step lacked, if any.
    pub(super) async fn load_missing_schema(&self) -> Result<(), SchemaFailure> {
        let (side, id, subject) = {
            let mut state = self.state.lock();
            match state.obstacle.take() {
                None => return Ok(()),
                Some(Obstacle::Denied) => return Err(SchemaFailure::Denied),
                Some(Obstacle::UnknownSchema(reason)) => {
                    let log = &self.incoming.service.requests.request_log;
                    log.log_awaited_schema(self.incoming, &state.topic, &reason);
                    return Err(SchemaFailure::Unavailable);
                }
                Some(_) if state.is_unavailable => return Err(SchemaFailure::Unavailable),
                Some(Obstacle::MissingSchema(side, id)) => (side, id, side.subject(&state.topic)),
            }
        };
        let reason = match timeout(LOOKUP_TIMEOUT, Box::pin(self.query_registry(side, id, &subject))).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {LOOKUP_TIMEOUT:?}"),
        };
        self.state.lock().is_unavailable = true;
        self.incoming.service.requests.request_log.log_unavailable_registry(self.incoming, &reason);
        Err(SchemaFailure::Unavailable)
    }

    /// Fetches a schema from the external registry, or else catches up with the cluster's own.
    async fn query_registry(&self, side: Side, id: SchemaId, subject: &str) -> Result<(), SchemaLookupError> {
        let Some(external) = self.external_registry() else {
            let caught_up = self.incoming.service.registry.catch_up_with_registry().await;
            caught_up.map_err(|error| SchemaLookupError::Unavailable(error.to_string()))?;
            self.state.lock().is_current = true;
            return Ok(());
        };
        let subject = format!("{}{subject}", self.context.as_deref().unwrap_or_default());
        match external.schema(&subject, id).await {
            Err(error @ SchemaLookupError::Unavailable(_)) => return Err(error),
            lookup => self.state.lock().remember(side, id, lookup),
        }
        Ok(())
    }

    fn external_registry(&self) -> Option<Arc<dyn ExternalRegistry>> {
        let (service, Incoming { principal, peer, .. }) = (self.incoming.service, &**self.incoming);
        let (shared, mut view, now) =
            (service.process.external_registry()?, self.filter.external_registry.lock(), self.now());
        view.take_if(|(_, expires)| *expires <= now);
        let restrict = || match service.registry.subject_read_check(principal.clone(), *peer) {
            Some(may_read) => shared.restricted_to(Box::new(may_read)),
            None => Arc::clone(shared),
        };
        Some(Arc::clone(&view.get_or_insert_with(|| (restrict(), now + EXTERNAL_RIGHTS_TTL)).0))
    }

    /// Looks a schema up without waiting. Returns `None` if the registry must be queried first.
    fn look_up(
        &self,
        state: &mut DecoderState,
        side: Side,
        id: SchemaId,
        audits_denial: bool,
    ) -> Option<Lookup> {
        if let Some((.., lookup)) = state.lookups.iter().find(|known| (known.0, known.1) == (side, id)) {
            return Some(lookup.clone());
        }
        // Small binary integers look like payloads with the id 0, which registries don't assign. They need not wait for a registry.
        let is_final = state.is_current || matches!(id, SchemaId::Id(..=0));
        let found = match self.incoming.service.process.external_registry() {
            Some(_) => None,
            None => self.find_in_image(&side.subject(&state.topic), id, audits_denial),
        };
        let unknown = || Err(SchemaLookupError::Unusable(LoadError::NotFound(id).to_string()));
        let lookup = found.or_else(|| is_final.then(unknown))?;
        state.remember(side, id, lookup.clone());
        Some(lookup)
    }

    /// Finds a schema in this broker's image of the cluster's registry, with the registry's rules for reading it.
    fn find_in_image(&self, subject: &str, id: SchemaId, audits_denial: bool) -> Option<Lookup> {
        let (incoming, image) = (self.incoming, self.incoming.service.local_shards.image.load());
        let registry = image.registry();
        let (context, guid) = match id {
            SchemaId::Guid(guid) => ("", registry.resolve_guid(guid.0)),
            SchemaId::Id(id) => {
                let context = self.context.as_deref().unwrap_or_else(|| context_of_id(registry, subject, id));
                (context, registry.guid_of(context, id)?)
            }
        };
        let subject = format!("{context}{subject}");
        // The topic's own subject comes first, because a schema may have thousands of others.
        let uses = registry.uses_in_subject(guid, &subject).chain(registry.uses(guid));
        let mut uses = uses
            .filter(|found| match id {
                SchemaId::Guid(_) => true,
                SchemaId::Id(id) => found.id == id && names::split(found.subject).0 == context,
            })
            .map(|found| found.subject);
        let may_read = |subject: &str| incoming.may(Operation::Describe, acl_resource_of_subject(subject));
        let first = uses.next()?;
        let is_readable = may_read(first)
            || uses.any(may_read)
            || audits_denial && incoming.authorize(Operation::Describe, acl_resource_of_subject(first));
        if !is_readable || !may_read_references(registry, context, id, &may_read) {
            return Some(Err(SchemaLookupError::Denied));
        }
        let schema = incoming.service.registry.schemas.get(registry, &subject, id);
        Some(schema.map_err(|error| SchemaLookupError::Unusable(error.to_string())))
    }

    fn now(&self) -> Duration {
        self.incoming.service.env.clock.monotonic()
    }
}

/// Returns the first context in which `subject` uses the id, or else the default context. The registry's lookup by id has the same order.
fn context_of_id<'a>(registry: &'a Registry, subject: &str, id: i32) -> &'a str {
    let uses_id = |context: &&str| {
        registry.guid_of(context, id).is_some_and(|guid| {
            registry.uses_in_subject(guid, &format!("{context}{subject}")).any(|found| found.id == id)
        })
    };
    registry.contexts().find(uses_id).unwrap_or_default()
}

/// Returns the JSON of a value with a JSON Schema, which needs no decoding. Keys are decoded, because they may end with a window.
fn json_schema_value<'a>(
    schema: &Schema,
    framed: &FramedPayload<'a>,
    payload: &EncodedPayload<'_>,
) -> Option<Cow<'a, [u8]>> {
    match (schema.kind() == SchemaType::Json && !payload.is_key).then(|| framed.body())? {
        Cow::Borrowed(json) if payload.needs_text => compact_json(json),
        Cow::Borrowed(json) => Some(Cow::Borrowed(json)),
        Cow::Owned(_) => None,
    }
}

impl DecoderState {
    fn remember(&mut self, side: Side, id: SchemaId, lookup: Lookup) {
        self.lookups.truncate(CACHED_LOOKUPS_MAX - 1);
        self.lookups.push_front((side, id, lookup));
    }

    fn block(&mut self, obstacle: Obstacle) -> NotReady {
        self.obstacle = Some(obstacle);
        NotReady
    }
}

impl PayloadDecoder for SchemaDecoder<'_> {
    fn decode<'a>(&self, payload: &EncodedPayload<'a>) -> Result<Cow<'a, [u8]>, NotReady> {
        let stored = Cow::Borrowed(payload.bytes);
        let Ok(framed) = FramedPayload::parse(payload.bytes, payload.header) else { return Ok(stored) };
        let state = &mut *self.state.lock();
        if self.now() > state.slice_end {
            return Err(NotReady);
        }
        let side = if payload.is_key { Side::Key } else { Side::Value };
        let reason = match self.look_up(state, side, framed.id, payload.needs_fields) {
            None => return Err(state.block(Obstacle::MissingSchema(side, framed.id))),
            Some(Err(SchemaLookupError::Denied)) if payload.needs_fields => {
                return Err(state.block(Obstacle::Denied));
            }
            Some(Err(SchemaLookupError::Unusable(reason)))
                if self.filter.filter.needs_schema_of(payload)
                    && framed.expects_schema()
                    && (payload.needs_fields || !framed.may_be_long()) =>
            {
                return Err(state.block(Obstacle::UnknownSchema(reason)));
            }
            Some(Err(error)) => error.to_string(),
            Some(Ok(schema)) if let Some(json) = json_schema_value(&schema, &framed, payload) => {
                return Ok(json);
            }
            Some(Ok(schema)) => match schema.decode_side(side, &framed.body()) {
                Ok(json) => return Ok(json.into_bytes().into()),
                Err(mismatch) => format!("it does not fit schema {}: {mismatch}", framed.id),
            },
        };
        if payload.needs_fields {
            self.incoming.service.requests.request_log.log_undecodable_record(
                self.incoming,
                &state.topic,
                &reason,
            );
        }
        Ok(stored)
    }
}
