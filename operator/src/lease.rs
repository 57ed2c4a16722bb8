//! Leader election with a Kubernetes Lease. Clocks of different machines are never compared: a candidate takes over a lease that it has
//! seen unchanged for the full lease duration, and a leader steps down after two thirds of that duration without a renewal.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::{ObjectMeta, PostParams};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::context::FIELD_MANAGER;

/// The time between two attempts to take or renew the lease.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(2);

pub struct LeaderElection {
    api: Api<Lease>,
    identity: String,
    duration: Duration,
    /// The `resourceVersion` of a lease that another process holds, and the time at which this process first saw that version.
    observed_version: Option<(Option<String>, Instant)>,
}

impl LeaderElection {
    pub fn new(api: Api<Lease>, identity: String, duration: Duration) -> Self {
        Self { api, identity, duration, observed_version: None }
    }

    /// Waits until this process is the leader. Returns the time at which its lease period started.
    pub async fn acquire(&mut self) -> Instant {
        let mut last_error = String::new();
        loop {
            let start = Instant::now();
            match timeout(self.duration / 2, self.try_acquire_or_renew()).await {
                Ok(Ok(true)) => return start,
                Ok(Err(error)) if error.to_string() != last_error => {
                    last_error = error.to_string();
                    tracing::warn!("can't take the lease {FIELD_MANAGER}: {error}");
                }
                _ => {}
            }
            sleep(ATTEMPT_INTERVAL).await;
        }
    }

    /// Keeps renewing the lease, and returns when this process must step down as the leader.
    pub async fn renew_until_lost(&mut self, mut renewed_at: Instant) {
        loop {
            let (deadline, interval) =
                (renewed_at + self.duration * 2 / 3, ATTEMPT_INTERVAL.min(self.duration / 7));
            let renewal = async {
                sleep(interval).await;
                (Instant::now(), self.try_acquire_or_renew().await)
            };
            match timeout_at(deadline, renewal).await {
                Ok((start, Ok(true))) => renewed_at = start,
                Ok((_, Err(error))) => tracing::warn!("can't renew the lease {FIELD_MANAGER}: {error}"),
                Ok((_, Ok(false))) | Err(_) => return,
            }
        }
    }

    /// Releases the lease, so that the next candidate can become the leader immediately.
    pub async fn release(&self) -> kube::Result<()> {
        if let Some(mut lease) = self.api.get_opt(FIELD_MANAGER).await?
            && let Some(spec) = &mut lease.spec
            && spec.holder_identity.take_if(|holder| *holder == self.identity).is_some()
        {
            self.api.replace(FIELD_MANAGER, &PostParams::default(), &lease).await?;
        }
        Ok(())
    }

    /// Acquires or renews the lease, and returns whether this process holds it. If two processes write concurrently, the API server rejects
    /// one of them.
    async fn try_acquire_or_renew(&mut self) -> kube::Result<bool> {
        let found = self.api.get_opt(FIELD_MANAGER).await?;
        let metadata = ObjectMeta { name: Some(FIELD_MANAGER.to_owned()), ..ObjectMeta::default() };
        let mut lease = found.unwrap_or(Lease { metadata, spec: None });
        let (version, now) = (lease.metadata.resource_version.clone(), MicroTime(Timestamp::now()));
        let spec = lease.spec.get_or_insert_default();
        if spec.holder_identity.as_ref() != Some(&self.identity) {
            self.observed_version.take_if(|(seen, _)| *seen != version);
            let (_, since) = self.observed_version.get_or_insert((version.clone(), Instant::now()));
            let duration =
                Duration::from_secs(spec.lease_duration_seconds.unwrap_or(0).unsigned_abs().into());
            if spec.holder_identity.is_some() && since.elapsed() < duration {
                return Ok(false);
            }
            spec.holder_identity = Some(self.identity.clone());
            spec.acquire_time = Some(now.clone());
        }
        spec.renew_time = Some(now);
        spec.lease_duration_seconds = Some(self.duration.as_secs() as i32);
        match version {
            Some(_) => self.api.replace(FIELD_MANAGER, &PostParams::default(), &lease).await?,
            None => self.api.create(&PostParams::default(), &lease).await?,
        };
        Ok(true)
    }
}
