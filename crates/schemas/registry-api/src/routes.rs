//! Routes a method and a path to a handler. The path is split into segments before it is percent-decoded, so a subject may contain `%2F`.

use serde_json::json;

use crate::{
    call::RequestContext,
    compatibility, contexts, delete,
    error::{Code, Error, Result},
    host::Host,
    message::{BODY_BYTES_MAX, Request, Response},
    query::{Query, decode},
    register, schemas, settings, subjects,
};

/// The first segments of the paths that [`respond`] serves, besides `/` itself.
pub const ROOTS: [&str; 9] =
    ["associations", "compatibility", "config", "contexts", "exporters", "mode", "schemas", "subjects", "v1"];

/// The number of segments in the longest route, including the `/contexts/NAME` prefix.
const PATH_SEGMENTS_MAX: usize = 7;
/// The maximum size of a path with its query string, in bytes.
const PATH_AND_QUERY_BYTES_MAX: usize = 64 << 10;

/// Responds to a request.
#[klamm_env::boxed]
pub async fn respond(host: &dyn Host, request: Request) -> Response {
    route(host, &request).await.unwrap_or_else(|error| Response::error(error.code as u32, &error.message))
}

async fn route(host: &dyn Host, Request { method, target, body }: &Request) -> Result {
    if body.len() > BODY_BYTES_MAX {
        return Err(Code::BodyTooLarge.with(format!("the body has more than {BODY_BYTES_MAX} bytes")));
    }
    if target.len() > PATH_AND_QUERY_BYTES_MAX {
        return Err(
            Code::TargetTooLong.with(format!("the URL has more than {PATH_AND_QUERY_BYTES_MAX} bytes"))
        );
    }
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let (mut decoded, mut count) = ([const { std::borrow::Cow::Borrowed("") }; PATH_SEGMENTS_MAX], 0);
    for segment in path.trim_matches('/').split_terminator('/') {
        *decoded.get_mut(count).ok_or_else(no_route_error)? = decode(segment)?;
        count += 1;
    }
    let segments = decoded.each_ref().map(|segment| &**segment);
    let (prefix, path) = match &segments[..count] {
        ["contexts", context, rest @ ..] if !rest.is_empty() => (Some(contexts::parse(context)?), rest),
        path => (None, path),
    };
    if let [root @ ("associations" | "exporters"), rest @ ..] = path {
        return handle_unimplemented_route(method, root, rest);
    }
    dispatch(&RequestContext { host, prefix, query: Query::parse(query)?, body }, method, path).await
}

async fn dispatch(call: &RequestContext<'_>, method: &str, path: &[&str]) -> Result {
    /// Selects the handler of a path by HTTP method, and returns a 405 error for any other method.
    macro_rules! on {
        ($($method:pat => $handler:expr),*) => {
            match method {
                $($method => $handler,)*
                _ => Err(Code::NoMethod.with("HTTP 405 Method Not Allowed")),
            }
        };
    }
    let scope = path.get(1).copied().unwrap_or_default();
    match *path {
        ["schemas", "ids", id] => on!("GET" => schemas::get_by_id(call, id, false).await),
        ["schemas", "ids", id, "schema"] => on!("GET" => schemas::get_by_id(call, id, true).await),
        ["schemas", "ids", id, "subjects"] => on!("GET" => schemas::uses(call, id, true).await),
        ["schemas", "ids", id, "versions"] => on!("GET" => schemas::uses(call, id, false).await),
        ["schemas", "guids", guid] => on!("GET" => schemas::get_by_guid(call, guid).await),
        ["schemas", "guids", guid, "ids"] => on!("GET" => schemas::ids_of_guid(call, guid).await),
        ["schemas", "types"] => on!("GET" => Ok(Response::json(&["AVRO", "JSON", "PROTOBUF"]))),
        ["schemas"] => on!("GET" => schemas::list(call).await),
        ["subjects"] => on!("GET" => subjects::list(call).await),
        ["subjects", subject] => on!(
            "POST" => subjects::look_up_schema(call, subject).await,
            "DELETE" => delete::subject(call, subject).await
        ),
        ["subjects", subject, "metadata"] => {
            on!("GET" => subjects::get_version_by_metadata(call, subject).await)
        }
        ["subjects", subject, "versions"] => on!(
            "GET" => subjects::versions(call, subject).await,
            "POST" => register::register(call, subject).await
        ),
        ["subjects", subject, "versions", number] => on!(
            "GET" => subjects::version(call, subject, number, false).await,
            "DELETE" => delete::version(call, subject, number).await
        ),
        ["subjects", subject, "versions", number, "schema"] => {
            on!("GET" => subjects::version(call, subject, number, true).await)
        }
        ["subjects", subject, "versions", number, "referencedby"] => {
            on!("GET" => subjects::referenced_by(call, subject, number).await)
        }
        ["compatibility", "subjects", subject, "versions"] => {
            on!("POST" => compatibility::test(call, subject, None).await)
        }
        ["compatibility", "subjects", subject, "versions", number] => {
            on!("POST" => compatibility::test(call, subject, Some(number)).await)
        }
        ["config"] | ["config", _] => on!(
            "GET" => settings::config(call, scope).await,
            "PUT" => settings::set_config(call, scope).await,
            "DELETE" => settings::delete_config(call, scope).await
        ),
        ["mode"] | ["mode", _] => on!(
            "GET" => settings::mode(call, scope).await,
            "PUT" => settings::set_mode(call, scope).await,
            "DELETE" => settings::delete_mode(call, scope).await
        ),
        ["contexts"] => on!("GET" => contexts::list(call).await),
        ["contexts", context] => on!("DELETE" => contexts::delete(call, context).await),
        ["v1", "metadata", "id"] => on!("GET" => cluster_id(call.host)),
        ["v1", "metadata", "version"] => on!("GET" => Ok(version())),
        [] => on!("GET" | "POST" => Ok(Response::json(&json!({})))),
        _ => Err(no_route_error()),
    }
}

/// Handles `/associations` and `/exporters`, which are not implemented: listings are empty, and changes are rejected. The listings must
/// succeed, because serializers query the associations before they choose a subject.
fn handle_unimplemented_route(method: &str, root: &str, rest: &[&str]) -> Result {
    match (method, root, rest) {
        ("GET", "associations", ["resources" | "subjects", _, ..]) | ("GET", "exporters", []) => {
            Ok(Response::json(&json!([])))
        }
        ("GET", ..) => Err(no_route_error()),
        _ => Err(Code::NotPermitted.with(format!("{root} are not supported"))),
    }
}

fn cluster_id(host: &dyn Host) -> Result {
    let id = host.cluster_id().ok_or_else(no_route_error)?;
    let clusters = json!({"kafka-cluster": id, "schema-registry-cluster": "schema-registry"});
    Ok(Response::json(&json!({"id": "", "scope": {"path": [], "clusters": clusters}})))
}

fn version() -> Response {
    Response::json(&json!({"version": env!("CARGO_PKG_VERSION"), "commitId": ""}))
}

fn no_route_error() -> Error {
    Code::NoRoute.with("HTTP 404 Not Found")
}
