//! The follower role: a broker sends heartbeats to the controller, replays the cluster's metadata, and finds or becomes the next
//! controller.

use std::{pin::pin, sync::Arc, time::Duration};

use klamm_cluster::{BrokerStatus, Cluster, Command, IdTaken};
use klamm_env::{Backoff, LogLimit};
use klamm_model::{BrokerId, Bug, Epoch, FormatLevel, ShardId, Slot, planted};
use klamm_peer::{PeerError, Unreachable};
use klamm_shard::{Ack, Follower, Shard, ShardConfig, ShardState};
use tokio::time::{sleep, timeout};

use crate::{
    calls::{Heartbeat, HeartbeatExtensions, HeartbeatResponse, HeartbeatStatus, Register, SendHeartbeat},
    common::MemberContext,
    error::FatalError,
    fenced::ABSENT_AFTER,
    joining::{next_election_time, set_controller_command},
};

/// The timeout of a heartbeat. The controller normally responds within half a second.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(1500);
/// After this long without a heartbeat response, the broker considers itself cut off, because its shards may have been reassigned.
const CUT_OFF_AFTER: Duration = Duration::from_secs(2);
/// After this long without a heartbeat response, the first follower in line tries to become the controller. Each further follower waits one
/// more `ELECTION_STAGGER`.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(2500);
const ELECTION_STAGGER: Duration = Duration::from_millis(700);
/// The upper limit of one follower's turn in an election, which is reached on a slow store.
const ELECTION_STAGGER_MAX: Duration = Duration::from_secs(6);
/// The election timeout of a broker that may have been fenced for a long time. It exceeds the controller's slow keepalive interval.
const ELECTION_TIMEOUT_LONG_FENCED: Duration = Duration::from_secs(25);
/// The election timeout if the controller's peer port refuses connections. A live controller that gets no heartbeats writes a keepalive
/// within this time.
const ELECTION_TIMEOUT_PORT_CLOSED: Duration = Duration::from_millis(1500);
/// How much longer a read of the metadata may take after the broker has marked itself as cut off.
const CUT_OFF_READ_TIMEOUT: Duration = Duration::from_secs(8);
/// How long clients are kept away from a controller that does not respond. If it has no successor by then, this broker is probably the one
/// that is cut off, and clients may well reach the controller.
const FAILOVER_WAIT_MAX: Duration = Duration::from_secs(10);
/// The delay after a call that failed.
const BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(100));
/// The delay after a call that failed shortly after a crash, when a new controller is imminent.
const FAILOVER_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(20));

/// Follows the controller until this broker takes shard 0 over, or can't stay in the cluster.
pub(crate) async fn run(
    common: &MemberContext,
    mut follower: Follower<Cluster>,
) -> Result<Shard<Cluster>, FatalError> {
    let mut last_contact = common.env.clock.monotonic();
    let mut seen = follower.next();
    let (mut next_election, log_limit) = (last_contact, LogLimit::once_per_minute());
    let mut crashes = common.crashes.subscribe();
    loop {
        let controller = follower.machine().controller().filter(|id| *id != common.id);
        let sent = common.env.clock.monotonic();
        let silence = sent.saturating_sub(last_contact);
        let incarnation = common.registration.incarnation;
        let has_fields = follower.machine().format_level() >= FormatLevel::CALL_FIELDS;
        let fields = has_fields.then(|| HeartbeatExtensions {
            wall_ms: Some(common.settings.clock.local_steady_ms()),
            loads: common.shard_loads(),
            reads_fields: true,
        });
        let heartbeat = Heartbeat {
            incarnation,
            next: follower.next(),
            silence,
            store_wait: common.longest_store_wait(),
            fields,
        };
        let request = async {
            match controller {
                Some(id) => common.call(SendHeartbeat, id, &heartbeat, HEARTBEAT_TIMEOUT).await,
                None => Err(PeerError::NotSent(Unreachable::NoController)),
            }
        };
        let response = tokio::select! { biased;
            () = common.succeed.notified(), if !common.has_left() => return take_over_metadata_shard(common, controller, None).await,
            response = request => response,
        };
        let now = common.env.clock.monotonic();
        let awaits_failover = response.is_err() && common.time_since_confirmed() < FAILOVER_WAIT_MAX;
        common.local_shards.set_unresponsive_controller(controller.filter(|_| awaits_failover));
        match response {
            Ok(HeartbeatResponse {
                status: status @ (HeartbeatStatus::State(slot) | HeartbeatStatus::Unconfirmed(slot)),
                time,
            }) => {
                // The time in a response is stale if this process was paused meanwhile.
                if now <= sent + HEARTBEAT_TIMEOUT {
                    common.settings.clock.set_cluster_time(time);
                }
                // The response may have been delayed, and the controller's timeout runs from the request, so count from the time of
                // sending.
                last_contact = sent;
                common.confirm_membership(sent);
                if status == HeartbeatStatus::Unconfirmed(slot) {
                    common.local_shards.set_unfenced_until(sent);
                }
                common.local_shards.set_down_broker(None);
                if slot > follower.next() {
                    replay_metadata(common, &mut follower, Some(slot), last_contact).await?;
                } else {
                    common.idle_heartbeat.notify_waiters();
                }
                seen = follower.next();
                let is_recent = common.env.clock.monotonic() < last_contact + CUT_OFF_AFTER;
                if common.local_shards.is_cut_off() && slot <= seen && is_recent {
                    common.resume_serving().await;
                }
                continue;
            }
            // This broker has left the cluster, and is only finishing its clients' last requests.
            Ok(HeartbeatResponse { status: HeartbeatStatus::Unknown, .. }) if common.has_left() => {}
            Ok(HeartbeatResponse { status: HeartbeatStatus::Unknown, .. }) => {
                // This broker was fenced, so other brokers have its shards or are about to get them.
                common.local_shards.set_cut_off(true);
                common.host.close().await;
                let is_registered =
                    common.stores.are_reachable().await && register_again(common, controller).await?;
                last_contact = common.env.clock.monotonic();
                if !is_registered {
                    replay_metadata(common, &mut follower, None, last_contact).await?;
                }
                continue;
            }
            Err(_) => {}
        }
        if now > last_contact + CUT_OFF_AFTER {
            common.local_shards.set_cut_off(true);
        }
        let is_port_closed = match controller.and_then(|id| follower.machine().broker(id)) {
            Some(broker) => common.refuses_connections(&broker.registration).await,
            None => false,
        };
        common.local_shards.set_down_broker(controller.filter(|_| is_port_closed));
        // Read the metadata from the store, because another broker may be the controller by now.
        let is_read = replay_metadata(common, &mut follower, None, last_contact).await?;
        // The entries may have been written just now, however long the read took, so take the time after the read.
        let read_at = common.env.clock.monotonic();
        if follower.machine().controller().filter(|id| *id != common.id) != controller {
            last_contact = read_at;
        }
        let election_timeout = match follower.machine().broker(common.id) {
            None => ELECTION_TIMEOUT_LONG_FENCED,
            Some(own)
                if !own.is_live() && common.time_since_confirmed() + ELECTION_TIMEOUT > ABSENT_AFTER =>
            {
                ELECTION_TIMEOUT_LONG_FENCED
            }
            Some(_) if is_port_closed => ELECTION_TIMEOUT_PORT_CLOSED,
            Some(_) => ELECTION_TIMEOUT,
        };
        // A takeover becomes visible in the store after about three times the duration of that read.
        let takeover = ELECTION_STAGGER_MAX.min(3 * read_at.saturating_sub(now));
        let election_timeout = election_timeout
            + ELECTION_STAGGER.max(takeover) * election_rank(common, follower.machine(), controller);
        let should_succeed = is_port_closed
            && follower.machine().controller() == controller
            && common.should_succeed(follower.machine());
        if should_succeed {
            // The controller's last entries are no sign of life.
            seen = follower.next();
        }
        if (should_succeed || now > last_contact + election_timeout) && !common.has_left() {
            if planted(Bug::SeizeMetadata) {
                return take_over_metadata_shard(common, controller, None).await;
            }
            if follower.next() != seen {
                // Shard 0 is advancing, so there is a controller, and this broker is cut off from it.
                (seen, last_contact) = (follower.next(), read_at);
                if common.time_since_confirmed() > CUT_OFF_READ_TIMEOUT && log_limit.allows(now) {
                    let broker = controller.and_then(|id| follower.machine().broker(id));
                    tracing::warn!(
                        controller,
                        address = broker.map(|broker| broker.registration.peer.as_str()),
                        "the controller is alive but unreachable, so this broker serves nothing; check the network, and \
                         the controller's peer.host and peer.listen"
                    );
                }
            } else if is_read && now >= next_election {
                // This attempt fails if the controller has written since, or if another broker is faster.
                let cluster = take_over_metadata_shard(common, controller, Some(seen)).await?;
                if matches!(cluster.state(), ShardState::Serving(_)) {
                    return Ok(cluster);
                }
                next_election = next_election_time(&common.env, now);
            }
        }
        let backoff = if common.is_failing_over() { FAILOVER_BACKOFF } else { BACKOFF };
        let _ = timeout(backoff.initial(), crashes.changed()).await;
    }
}

/// Returns the number of live brokers that are ahead of this one in the election order.
fn election_rank(common: &MemberContext, cluster: &Cluster, controller: Option<BrokerId>) -> u32 {
    let others = cluster.brokers().filter(|broker| {
        let id = broker.registration.id;
        broker.status == BrokerStatus::Live && Some(id) != controller && id < common.id
    });
    others.count() as u32
}

/// Replays new metadata entries, up to `end` if that is known. No heartbeats are sent meanwhile. Returns whether the read succeeded, or an
/// error if this broker will never be able to read the metadata.
async fn replay_metadata(
    common: &MemberContext,
    follower: &mut Follower<Cluster>,
    end: Option<Slot>,
    last_contact: Duration,
) -> Result<bool, FatalError> {
    let before = follower.next();
    let until_cut_off = (last_contact + CUT_OFF_AFTER).saturating_sub(common.env.clock.monotonic());
    let read = {
        let mut read = pin!(async {
            match end {
                Some(end) => follower.advance_to(end).await,
                None => follower.advance().await,
            }
        });
        match timeout(until_cut_off, &mut read).await {
            Ok(read) => Some(read),
            Err(_) => {
                common.local_shards.set_cut_off(true);
                // A connection to the store may hang for a long time, and heartbeats must resume.
                timeout(CUT_OFF_READ_TIMEOUT, read).await.ok()
            }
        }
    };
    let is_read = match read {
        Some(Ok(())) => true,
        Some(Err(error)) if error.is_newer() => return Err(FatalError::Unreadable(error)),
        Some(Err(error)) => {
            tracing::warn!(%error, "the cluster's metadata can't be read; trying again");
            sleep(BACKOFF.initial()).await;
            false
        }
        None => false,
    };
    if follower.next() != before {
        follower.machine().check_level_support(&common.registration).map_err(FatalError::Unsupported)?;
        common.local_shards.image.publish(Arc::new(follower.machine().clone()));
    }
    Ok(is_read)
}

/// Registers this broker again after it was fenced. Returns whether the controller accepted it.
async fn register_again(common: &MemberContext, controller: Option<BrokerId>) -> Result<bool, FatalError> {
    let Some(controller) = controller else { return Ok(false) };
    match common.call(Register, controller, &common.registration, HEARTBEAT_TIMEOUT).await {
        Ok(Err(IdTaken { peer })) => Err(FatalError::IdTaken { id: common.id, peer }),
        Ok(Ok(_)) => Ok(true),
        // The registration is retried after the next heartbeat.
        Err(_) => Ok(false),
    }
}

/// Takes shard 0 over from a controller that is unresponsive or has asked for it. Another broker may take it over again right away. With
/// `only_at`, the takeover succeeds only if the journal still ends at that slot.
async fn take_over_metadata_shard(
    common: &MemberContext,
    previous: Option<BrokerId>,
    only_at: Option<Slot>,
) -> Result<Shard<Cluster>, FatalError> {
    let store = common.stores.meta(ShardId::CLUSTER).await?;
    let config = ShardConfig { only_at, ..common.host.shard_config(ShardId::CLUSTER, Epoch(0)) };
    let cluster = Shard::start(common.env.clone(), store, config, common.local_shards.image.view());
    if cluster.ready().await.is_err() {
        return match cluster.state() {
            ShardState::Halted(halt) => Err(FatalError::Halted(halt)),
            _ => Ok(cluster),
        };
    }
    let image = common.local_shards.image.load();
    if let Err(unsupported) = image.check_level_support(&common.registration) {
        cluster.stop().await;
        return Err(FatalError::Unsupported(unsupported));
    }
    let previous = previous.and_then(|id| image.broker(id)).filter(|broker| broker.is_live());
    let fence = previous.map(|broker| Command::SetBrokerStatus {
        id: broker.registration.id,
        incarnation: broker.registration.incarnation,
        status: BrokerStatus::Fenced,
    });
    let register = Command::Register(common.registration.clone());
    let commands =
        fence.into_iter().chain([register, set_controller_command(&common.env, common.id)]).collect();
    match cluster.submit(commands, Ack::Durable).await {
        Ok(_) => tracing::info!("this broker is the controller now"),
        Err(error) => tracing::info!(%error, "another broker took the metadata over at the same time"),
    }
    Ok(cluster)
}
