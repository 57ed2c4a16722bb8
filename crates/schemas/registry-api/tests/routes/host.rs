//! An in-memory broker and controller for the route tests. Every command, change and outcome is encoded and decoded on its way.

use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use async_trait::async_trait;
use klamm_machine::{Codec, Format as _};
use klamm_registry::{Command, Outcome, Registry, RegistryFormat};
use klamm_registry_api::{Action, Host, HostError, Request, Response, SchemaCache, respond};
use parking_lot::Mutex;
use serde_json::{Value, json};

type Permissions = fn(Action, Option<&str>) -> bool;

#[derive(Default)]
pub(crate) struct Broker {
    pub(crate) controller: Arc<Mutex<Registry>>,
    pub(crate) image: Mutex<Registry>,
    pub(crate) cache: SchemaCache,
    /// If true, the broker's image is reset to empty before each request, and the controller decides each command twice.
    pub(crate) is_worst_case: bool,
    pub(crate) permissions: Option<Permissions>,
    pub(crate) failure: Option<HostError>,
    /// A hook that runs after a request is validated and before its command is decided.
    pub(crate) before_submit: Option<Box<dyn Fn() + Send + Sync>>,
    pub(crate) audit: Mutex<Vec<String>>,
    pub(crate) outcomes: Mutex<Vec<Outcome>>,
    /// The number of jobs that were offloaded.
    pub(crate) jobs: Mutex<usize>,
    /// The amount by which the clock advances on each read.
    pub(crate) tick_ms: Mutex<i64>,
    pub(crate) elapsed_ms: Mutex<i64>,
}

/// Runs `test` once with a normal broker and once with a worst-case broker. Then checks that the resulting state survives a round trip
/// through a snapshot and through a backup.
pub(crate) fn check(test: impl Fn(&Broker)) {
    for is_worst_case in [false, true] {
        let broker = Broker { is_worst_case, ..Broker::default() };
        test(&broker);
        let state = broker.state();
        assert_eq!(from_snapshot(&state), state);
        let restored = from_backup(&state);
        assert_eq!((restored.export(), restored.counts()), (state.export(), state.counts()));
    }
}

pub(crate) fn from_snapshot(state: &Registry) -> Registry {
    let (pairs, mut restored) = (state.snapshot(), Registry::default());
    assert!(pairs.is_sorted_by(|a, b| a.0 < b.0));
    pairs.into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
    restored
}

pub(crate) fn from_backup(state: &Registry) -> Registry {
    let mut restored = Registry::default();
    for piece in state.export() {
        assert!(piece.len() <= 2 << 20);
        assert_eq!(decide(&mut restored, &Command::Restore(piece)), Outcome::Done);
    }
    for piece in state.export() {
        assert_eq!(restored.decide(Command::Restore(piece)), (None, Outcome::Done));
    }
    restored
}

fn round_trip<T: Codec<RegistryFormat> + PartialEq + std::fmt::Debug>(value: &T) -> T {
    let decoded = RegistryFormat::from_bytes(RegistryFormat::to_bytes(value).into()).unwrap();
    assert_eq!(&decoded, value);
    decoded
}

pub(crate) fn decide(state: &mut Registry, command: &Command) -> Outcome {
    let (change, outcome) = state.decide(round_trip(command));
    if let Some(change) = change {
        assert!(RegistryFormat::to_bytes(&change).len() as u64 <= command.space_bytes().unwrap_or(u64::MAX));
        state.replay(&round_trip(&change));
    }
    round_trip(&outcome)
}

/// Yields once, so that the other futures in [`interleave`] can take a step.
async fn yield_once() {
    let mut has_paused = false;
    std::future::poll_fn(|_| {
        if std::mem::replace(&mut has_paused, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// Polls the futures in turn until all are done.
pub(crate) fn interleave<T>(futures: impl IntoIterator<Item = impl Future<Output = T>>) -> Vec<T> {
    let mut running: Vec<_> = futures.into_iter().map(|future| (Box::pin(future), None)).collect();
    while running.iter().any(|(_, result)| result.is_none()) {
        for (future, result) in running.iter_mut().filter(|(_, result)| result.is_none()) {
            if let Poll::Ready(value) = pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
                *result = Some(value);
            }
        }
    }
    running.into_iter().filter_map(|(_, result)| result).collect()
}

#[async_trait]
impl Host for Broker {
    fn registry(&self) -> Registry {
        self.image.lock().clone()
    }

    fn schemas(&self) -> &SchemaCache {
        &self.cache
    }

    async fn catch_up(&self) -> Result<(), HostError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        *self.image.lock() = self.state();
        Ok(())
    }

    async fn submit(&self, command: Command) -> Result<Outcome, HostError> {
        yield_once().await;
        self.before_submit.iter().for_each(|hook| hook());
        let outcome = decide(&mut self.controller.lock(), &command);
        if self.is_worst_case {
            assert_eq!(self.state().decide(command), (None, outcome.clone()));
        }
        self.outcomes.lock().push(outcome.clone());
        self.catch_up().await.map(|()| outcome)
    }

    async fn offload(&self, job: &mut (dyn FnMut() + Send)) {
        *self.jobs.lock() += 1;
        job();
    }

    fn may(&self, action: Action, subject: Option<&str>) -> bool {
        self.permissions.is_none_or(|may| may(action, subject))
    }

    fn deny(&self, action: Action, subject: Option<&str>) -> String {
        let reason = format!("no {action:?} on {}", subject.unwrap_or("the registry"));
        self.audit.lock().push(reason.clone());
        reason
    }

    fn audit(&self, change: &str, subject: &str) {
        self.audit.lock().push(format!("{subject}: {change}"));
    }

    fn now_ms(&self) -> i64 {
        let mut elapsed_ms = self.elapsed_ms.lock();
        *elapsed_ms += *self.tick_ms.lock();
        1_700_000_000_000 + *elapsed_ms
    }

    fn cluster_id(&self) -> Option<String> {
        Some("the-cluster".into())
    }
}

impl Broker {
    /// Returns another broker that shares this broker's controller.
    pub(crate) fn peer(&self) -> Self {
        Self { controller: self.controller.clone(), is_worst_case: self.is_worst_case, ..Self::default() }
    }

    pub(crate) fn state(&self) -> Registry {
        self.controller.lock().clone()
    }

    /// Sends a request. `line` is the method and the target, such as `GET /subjects`.
    pub(crate) async fn request(&self, line: &str, body: String) -> Response {
        if self.is_worst_case {
            *self.image.lock() = Registry::default();
        }
        let (method, target) = line.split_once(' ').unwrap();
        respond(self, Request { method: method.into(), target: target.into(), body: body.into() }).await
    }

    pub(crate) fn raw(&self, line: &str, body: &str) -> Response {
        interleave([self.request(line, body.into())]).remove(0)
    }

    #[track_caller]
    pub(crate) fn ok(&self, line: &str, body: &Value) -> Value {
        let response = self.raw(line, &body.to_string());
        assert_eq!(response.status, 200, "{line}: {:?}", response.body);
        json_of(&response)
    }

    #[track_caller]
    pub(crate) fn get(&self, target: &str) -> Value {
        self.ok(&format!("GET {target}"), NONE)
    }

    #[track_caller]
    pub(crate) fn delete(&self, target: &str) -> Value {
        self.ok(&format!("DELETE {target}"), NONE)
    }

    /// Soft-deletes `target`, then deletes it permanently.
    #[track_caller]
    pub(crate) fn remove(&self, target: &str) {
        self.delete(target);
        self.delete(&format!("{target}?permanent=true"));
    }

    /// Sends a request, asserts that it fails with `code`, and returns the error message.
    #[track_caller]
    pub(crate) fn fails(&self, code: u32, line: &str, body: &Value) -> String {
        let response = self.raw(line, &body.to_string());
        let error = json_of(&response);
        assert_eq!(error["error_code"], code, "{line}: {error}");
        assert!(code.to_string().starts_with(&response.status.to_string()));
        error["message"].as_str().unwrap().to_owned()
    }

    /// Registers a schema, and returns its id and version.
    #[track_caller]
    pub(crate) fn register(&self, subject: &str, body: &Value) -> (i64, i64) {
        id_and_version(&self.ok(&format!("POST /subjects/{subject}/versions"), body))
    }

    #[track_caller]
    pub(crate) fn set_level(&self, scope: &str, level: &str) {
        let body = json!({"compatibility": level});
        assert_eq!(self.ok(&format!("PUT /config/{scope}"), &body), body);
    }

    #[track_caller]
    pub(crate) fn set_mode(&self, scope: &str, mode: &str) {
        let body = json!({"mode": mode});
        assert_eq!(self.ok(&format!("PUT /mode/{scope}?force=true"), &body), body);
    }
}

pub(crate) const NONE: &Value = &Value::Null;

pub(crate) fn json_of(response: &Response) -> Value {
    serde_json::from_slice(&response.body).unwrap()
}

#[track_caller]
pub(crate) fn id_and_version(found: &Value) -> (i64, i64) {
    (found["id"].as_i64().unwrap(), found["version"].as_i64().unwrap())
}

/// Returns a request body with an Avro record schema. `fields` lists its int fields, separated by spaces; a field that ends in `?` has a
/// default.
pub(crate) fn record(fields: &str) -> Value {
    let field = |name: &str| match name.strip_suffix('?') {
        Some(name) => json!({"name": name, "type": "int", "default": 0}),
        None => json!({"name": name, "type": "int"}),
    };
    let fields: Vec<_> = fields.split_whitespace().map(field).collect();
    json!({"schema": json!({"type": "record", "name": "Row", "fields": fields}).to_string()})
}

/// Returns a request body with an Avro record schema called `name`, which has one field for each referenced type. Each target is (type,
/// subject, version).
pub(crate) fn record_with_references(name: &str, targets: &[(&str, &str, i32)]) -> Value {
    let fields: Vec<_> =
        targets.iter().map(|(name, ..)| json!({"name": name.to_lowercase(), "type": name})).collect();
    let references = targets
        .iter()
        .map(|(name, subject, version)| json!({"name": name, "subject": subject, "version": version}));
    json!({
        "schema": json!({"type": "record", "name": name, "fields": fields}).to_string(),
        "references": references.collect::<Vec<_>>(),
    })
}

/// Returns `body` with the fields of `extra` added.
pub(crate) fn with(mut body: Value, extra: Value) -> Value {
    body.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
    body
}
