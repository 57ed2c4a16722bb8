//! Fetch v4-18: long polling, sessions (KIP-227), topics by id (v13). With `read_committed`, a response has records up to the last stable
//! offset, and lists the aborted transactions among them (KIP-98). A consumer that specifies its rack (v11) may be redirected to a broker
//! in that rack (KIP-392). v16: errors include the partition's leader (KIP-951).
//!
//! Left out: replication by fetches (a request with a replica id requires ClusterAction, and is then served like a consumer's), diverging
//! epochs, and requests with more than 10,000 unknown partitions.

use klamm_protocol::{CompactFetchRequest, CompactFetchResponse, ErrorCode};

use crate::{
    FetchService,
    auth::authorizer::{Operation, Resource},
    fetch::{
        changed,
        incremental::{SessionGuard, has_partition_update},
        request::{check_unknown_partitions, fetch_params},
        requested::FetchParams,
        response::{build_response, error_response},
        result::PartitionResult,
        sessions::{FetchSession, FetchSessions, NO_SESSION},
    },
    request::context::{NoResponse, Routed},
};

/// The isolation level of consumers that must not see records of open or aborted transactions.
pub(crate) const READ_COMMITTED: i8 = 1;
/// The session epoch of a full fetch that requests a new session.
const INITIAL_SESSION_EPOCH: i32 = 0;
/// The session epoch of a full fetch that does not request a session.
const FINAL_SESSION_EPOCH: i32 = -1;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, FetchService>,
    request: CompactFetchRequest<'a>,
) -> Result<CompactFetchResponse<'a>, NoResponse> {
    // Check and authorize the request, and find its session.
    check_unknown_partitions(incoming, &request)?;
    if let Err(code) = authorize_replica_fetch(incoming, &request) {
        return Ok(error_response(incoming.version, &request, code));
    }
    let params = fetch_params(incoming, &request, request.isolation_level == READ_COMMITTED);
    let session = match take_session(&incoming.service.fetch_sessions, &request) {
        Ok(session) => session,
        Err(code) => return Ok(error_response(incoming.version, &request, code)),
    };

    // Wait for records, read them, and respond.
    Ok(match session {
        None => full_fetch(incoming, request, &params).await,
        Some(session) => incremental_fetch(incoming, request, &params, session).await,
    })
}

/// Authorizes a request with a replica id. Such a request claims to come from a broker, so it requires ClusterAction on the cluster.
fn authorize_replica_fetch(
    incoming: &Routed<'_, FetchService>,
    request: &CompactFetchRequest<'_>,
) -> Result<(), ErrorCode> {
    if request.replica_id >= 0 && !incoming.authorize(Operation::ClusterAction, Resource::Cluster) {
        return Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    }
    Ok(())
}

/// Takes the session of an incremental fetch out of the cache. A full fetch gets None, and closes the session whose id it carries.
fn take_session(
    sessions: &FetchSessions,
    request: &CompactFetchRequest<'_>,
) -> Result<Option<FetchSession>, ErrorCode> {
    match request.session_epoch {
        INITIAL_SESSION_EPOCH | FINAL_SESSION_EPOCH => {
            sessions.close(request.session_id);
            Ok(None)
        }
        epoch => sessions.take(request.session_id, epoch).map(Some),
    }
}

/// Responds for every requested partition, and creates a session if the client requests one and the cache has capacity.
async fn full_fetch<'a>(
    incoming: &Routed<'_, FetchService>,
    mut request: CompactFetchRequest<'a>,
    params: &FetchParams,
) -> CompactFetchResponse<'a> {
    let service = &incoming.service;
    let mut cached = incoming.fetch_cache.take(&service.fetch_cache_memory);
    let partitions = &mut cached.partitions;
    let positions = partitions.replace(&request);
    // A fetch of many partitions needs this memory for its response.
    request.topics = Vec::new();

    let (results, preferred) = changed::fetch(incoming, &request.rack_id, partitions, params).await;
    incoming.count_zone_traffic(&request.rack_id, || results.iter().map(PartitionResult::bytes).sum());
    partitions.record_reported_offsets(&results);
    let mut response = build_response(incoming, params, partitions, &positions, results, &preferred);
    if request.session_epoch == INITIAL_SESSION_EPOCH && !positions.is_empty() {
        partitions.shrink();
        partitions.forget_unlisted();
        let (now, random) = (service.env.clock.monotonic(), || service.env.entropy.u64());
        response.session_id = service.fetch_sessions.create(partitions, now, random).unwrap_or(NO_SESSION);
    }
    incoming.fetch_cache.put_back(cached, &service.fetch_cache_memory);
    response
}

/// Applies the request to its session, and responds for the session's partitions that have changed.
async fn incremental_fetch<'a>(
    incoming: &Routed<'_, FetchService>,
    mut request: CompactFetchRequest<'a>,
    params: &FetchParams,
    session: FetchSession,
) -> CompactFetchResponse<'a> {
    let session_id = session.id;
    let mut guard = SessionGuard::new(incoming.service, session);
    let partitions = guard.partitions();
    partitions.update(&request);
    request.topics = Vec::new();

    let (mut results, preferred) = changed::fetch(incoming, &request.rack_id, partitions, params).await;
    incoming.count_zone_traffic(&request.rack_id, || results.iter().map(PartitionResult::bytes).sum());
    results.retain(|result| has_partition_update(partitions.reported(result.position), result, &preferred));
    partitions.record_reported_offsets(&results);
    for with_records in results.iter().filter(|result| !result.pieces.is_empty()) {
        partitions.move_to_back(with_records.position);
    }
    let positions: Vec<usize> = results.iter().map(|result| result.position).collect();
    let mut response = build_response(incoming, params, partitions, &positions, results, &preferred);
    response.session_id = session_id;
    response
}
