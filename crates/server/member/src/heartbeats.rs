//! A follower's heartbeats. Invariant: they never wait for a store.

use std::time::Duration;

use klamm_model::BrokerId;
use klamm_peer::{PeerError, phase};
use tokio::time::sleep;

use crate::{
    calls::{Heartbeat, HeartbeatExtensions, HeartbeatResponse, SendHeartbeat},
    common::MemberContext,
    timing::PERIOD,
};

/// The timeout of a heartbeat. The controller normally responds within half a second.
pub(crate) const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(1500);

/// Sends one heartbeat.
pub(crate) async fn send(
    common: &MemberContext,
    controller: BrokerId,
) -> Result<HeartbeatResponse, PeerError> {
    let now = common.env.clock.monotonic();
    let fields = HeartbeatExtensions {
        wall_ms: common.settings.clock.local_steady_ms(),
        loads: common.shard_loads(),
        reads_fields: true,
    };
    let heartbeat = {
        let mut state = common.heartbeats.lock();
        state.sent_at = now;
        state.acknowledged.take_if(|(by, _)| *by != controller);
        Heartbeat {
            incarnation: common.registration.incarnation,
            next: state.next,
            silence: now.saturating_sub(state.acknowledged.get_or_insert((controller, now)).1),
            reserved: 0,
            fields,
        }
    };
    let response = common.call(SendHeartbeat, controller, &heartbeat, HEARTBEAT_TIMEOUT).await?;
    if let Some((_, at)) = &mut common.heartbeats.lock().acknowledged {
        *at = now.max(*at);
    }
    Ok(response)
}

/// Awaits work that may wait for a store, and sends heartbeats meanwhile. They prevent a fence, but renew no lease, because the
/// metadata may be stale.
pub(crate) async fn during<T>(common: &MemberContext, work: impl Future<Output = T>) -> T {
    let heartbeats = async {
        loop {
            sleep(phase::until_next_tick(&*common.env.clock)).await;
            let is_due = common.env.clock.monotonic() >= common.heartbeats.lock().sent_at + PERIOD / 2;
            let controller = common.local_shards.image.load().controller();
            if let Some(controller) = controller.filter(|id| is_due && *id != common.id) {
                let _ = send(common, controller).await;
            }
        }
    };
    tokio::select! { biased;
        result = work => result,
        never = heartbeats => never,
    }
}
