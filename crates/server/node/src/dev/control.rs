//! The HTTP control API of `klamm dev`. It has its own port, which stays open while brokers stop. docs/start/testing.md lists the routes.
//!
//! There is no authentication. Requests from web pages, which have an `Origin` header, are refused.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{
    Request, Response, StatusCode,
    body::Incoming,
    header::{self, HeaderValue},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use klamm_client::{NewTopic, TopicPartition};
use klamm_env::{Connection, Listener};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::{sync::Mutex, time::timeout};

use super::{DevError, cluster::Cluster};
use crate::faults::{FaultSpec, Faults};

const CONNECTIONS_MAX: usize = 256;
const BODY_BYTES_MAX: usize = 64 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

const ROUTES_HELP: &str = "GET /state; GET, POST and DELETE /faults; POST /connections/drop, /leader, /brokers/ID/stop, \
                      /brokers/ID/start, /compaction, /retention, /topics and /reset";

/// The state that the routes act on. Only one operation at a time holds the cluster's lock.
#[derive(Clone)]
pub(super) struct ControlApiState {
    pub(super) cluster: Arc<Mutex<Cluster>>,
    pub(super) faults: Arc<Faults>,
    pub(super) hosts: klamm_http::AllowedHosts,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EmptyBody {}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DropConnectionsBody {
    broker: Option<i32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MoveLeaderBody {
    topic: String,
    partition: i32,
    broker: i32,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CreateTopicBody {
    name: String,
    partitions: Option<i32>,
    config: Option<BTreeMap<String, Value>>,
}

impl CreateTopicBody {
    fn into_topic(self) -> Result<NewTopic, DevError> {
        if self.partitions.is_some_and(|count| count < 1) {
            return Err(DevError::Invalid("partitions must be 1 or more".to_owned()));
        }
        let config = |(key, value)| match value {
            Value::String(text) => Ok((key, text)),
            Value::Number(_) | Value::Bool(_) => Ok((key, value.to_string())),
            _ => {
                Err(DevError::Invalid(format!("the value of {key} must be a string, a number or a boolean")))
            }
        };
        let configs = self.config.unwrap_or_default().into_iter().map(config).collect::<Result<_, _>>()?;
        Ok(NewTopic { name: self.name, partitions: self.partitions, replicas: None, configs })
    }
}

/// Serves the control API forever. Dropping the future closes all connections.
#[klamm_env::boxed]
pub(super) async fn serve(listener: Box<dyn Listener>, controls: ControlApiState) {
    let failed = |error| tracing::warn!(%error, "cannot accept connections to the controls; trying again");
    let serve = |connection, _| serve_connection(connection, controls.clone());
    klamm_net::serve_connections(listener, CONNECTIONS_MAX, serve, failed).await;
}

async fn serve_connection(connection: Box<dyn Connection>, controls: ControlApiState) {
    let service = service_fn(move |request| respond(controls.clone(), request));
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new());
    if let Err(error) = server.serve_connection(TokioIo::new(connection), service).await {
        tracing::debug!(%error, "a connection to the control API failed");
    }
}

async fn respond(
    controls: ControlApiState,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (status, body) = match handle(controls, request).await {
        Ok(body) => (StatusCode::OK, body),
        Err((status, reason)) => (status, json!({ "error": reason })),
    };
    let mut response = Response::new(Full::from(format!("{body}\n")));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

async fn handle(
    controls: ControlApiState,
    request: Request<Incoming>,
) -> Result<Value, (StatusCode, String)> {
    let (head, body) = request.into_parts();
    if head.headers.contains_key(header::ORIGIN) {
        return Err((StatusCode::FORBIDDEN, "the controls do not serve web pages".to_owned()));
    }
    let host = head.headers.get(header::HOST).map(|host| host.to_str().unwrap_or_default());
    if host.is_some_and(|host| !controls.hosts.allows(host)) {
        return Err((
            StatusCode::FORBIDDEN,
            "this Host is not served; add it to http.allowed.hosts".to_owned(),
        ));
    }
    let content_type = head.headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let is_json = content_type.is_some_and(|text| text.to_ascii_lowercase().starts_with("application/json"));
    if head.method == "POST" && !is_json {
        return Err((StatusCode::UNSUPPORTED_MEDIA_TYPE, "send Content-Type: application/json".to_owned()));
    }
    if head.uri.query().is_some() {
        return Err((StatusCode::BAD_REQUEST, "the controls take a JSON body, and no query".to_owned()));
    }
    let Ok(Ok(body)) = timeout(BODY_TIMEOUT, Limited::new(body, BODY_BYTES_MAX).collect()).await else {
        return Err((
            StatusCode::BAD_REQUEST,
            format!("the body is incomplete, or has over {BODY_BYTES_MAX} bytes"),
        ));
    };
    // Run in a separate task, so that a caller that disconnects does not cancel an operation halfway.
    let done =
        tokio::spawn(
            async move { controls.route(head.method.as_str(), head.uri.path(), &body.to_bytes()).await },
        );
    let done = done.await.unwrap_or_else(|panic| Err(DevError::Failed(panic.to_string())));
    done.map_err(|error| (status_of(&error), error.to_string()))
}

fn status_of(error: &DevError) -> StatusCode {
    match error {
        DevError::Invalid(_) => StatusCode::BAD_REQUEST,
        DevError::NotFound(_) => StatusCode::NOT_FOUND,
        DevError::Conflict(_) => StatusCode::CONFLICT,
        DevError::Client(error) => match error.code() {
            Some(klamm_protocol::ErrorCode::TOPIC_ALREADY_EXISTS) => StatusCode::CONFLICT,
            Some(code) if !code.is_retriable() => StatusCode::BAD_REQUEST,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        },
        DevError::Start(_) | DevError::Failed(_) => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Parses a JSON request body. An empty body counts as an empty object.
fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, DevError> {
    let body = if body.trim_ascii().is_empty() { b"{}" } else { body };
    let bad = |reason: String| DevError::Invalid(format!("bad request body: {reason}"));
    if !body.trim_ascii_start().starts_with(b"{") {
        return Err(bad("expected a JSON object".to_owned()));
    }
    serde_json::from_slice(body).map_err(|error| bad(error.to_string()))
}

impl ControlApiState {
    async fn route(&self, method: &str, path: &str, body: &[u8]) -> Result<Value, DevError> {
        let segments: Vec<_> = path.split('/').skip(1).collect();
        let empty = || parse::<EmptyBody>(body);
        // These routes need no broker, so they do not wait for other operations.
        match (method, segments.as_slice()) {
            ("GET", ["faults"]) => return Ok(json!({ "faults": self.faults.list() })),
            ("DELETE", ["faults"]) => return empty().map(|_| self.faults.clear()).map(|()| json!({})),
            _ => {}
        }
        let mut cluster = self.cluster.lock().await;
        match (method, segments.as_slice()) {
            ("GET", ["state"]) => return Ok(json!(cluster.state())),
            ("POST", ["faults"]) => {
                let spec: FaultSpec = parse(body)?;
                spec.broker.map(|id| cluster.find(id)).transpose()?;
                let id = self.faults.add(&spec).map_err(|error| DevError::Invalid(error.to_string()))?;
                return Ok(json!({ "id": id }));
            }
            ("POST", ["connections", "drop"]) => {
                return Ok(
                    json!({ "dropped": cluster.drop_connections(parse::<DropConnectionsBody>(body)?.broker)? }),
                );
            }
            ("POST", ["leader"]) => {
                let MoveLeaderBody { topic, partition, broker } = parse(body)?;
                cluster.move_leader(TopicPartition { topic, partition }, broker).await?;
            }
            ("POST", ["brokers", id, action @ ("stop" | "start")]) => {
                empty()?;
                let id = id.parse().map_err(|_| DevError::NotFound(format!("there is no broker {id}")))?;
                match *action {
                    "stop" => cluster.stop_broker(id).await?,
                    _ => cluster.start_broker(id).await?,
                }
            }
            ("POST", ["topics"]) => {
                cluster.create_topic(&parse::<CreateTopicBody>(body)?.into_topic()?).await?
            }
            ("POST", [action @ ("compaction" | "retention" | "reset")]) => {
                empty()?;
                match *action {
                    "compaction" => cluster.run_compaction().await?,
                    "retention" => cluster.run_retention().await?,
                    _ => cluster.reset().await?,
                }
            }
            _ => {
                return Err(DevError::NotFound(format!(
                    "there is no {method} {path}; the routes are {ROUTES_HELP}"
                )));
            }
        }
        Ok(json!({}))
    }
}
