//! A broker over S3, behind a proxy that rejects requests as the clouds do, without passing them on. The first put of every head
//! marker and some puts of entries get 409. From the first restart on, a second write of a name within a second and some other
//! requests get 429.
//!
//! A fault is a trim after a rejected marker, then `kill -9`: the journals must load, with everything that was acknowledged.

use std::{
    collections::HashSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use klamm_testing::{
    http_mock::{HttpMock, Reply, Request, WriteLimit},
    servers::Server,
};

use super::rounds;
use crate::{
    bench::Bench,
    broker::Broker,
    stop::Stop,
    trial::{Counts, Trial},
};

const AT_ONCE: u32 = 10;
/// The injector recognizes entries and trims by their keys, so entries must not be bundled.
const SETTINGS: &[&str] = &["klamm.put.interval.ms=0"];
const CONFLICT_ONE_IN: u32 = 7;
const THROTTLE_ONE_IN: u32 = 101;
/// Longer than the age at which a journal is sealed, however slow the load is.
const TRIM_LIMIT: Duration = Duration::from_secs(120);
const STEP: Duration = Duration::from_millis(200);

/// The proxy's state.
#[derive(Default)]
struct Injector {
    limit: Option<WriteLimit>,
    markers: HashSet<String>,
    requests: u32,
    conflicts: u32,
    throttled: u32,
    /// Deletes of journal entries.
    trims: u32,
}

impl Injector {
    fn reject(&mut self, request: &Request) -> Option<Reply> {
        self.requests += 1;
        if request.is_create() && request.target.contains("/shard/") {
            let is_new_marker =
                request.target.contains("/head/") && self.markers.insert(request.target.clone());
            if is_new_marker || self.requests.is_multiple_of(CONFLICT_ONE_IN) {
                self.conflicts += 1;
                return Some(Reply::error(409, "ConditionalRequestConflict"));
            }
        }
        if let Some(limit) = &mut self.limit
            && (self.requests.is_multiple_of(THROTTLE_ONE_IN) || !limit.admits(request))
        {
            self.throttled += 1;
            return Some(Reply::error(429, "SlowDown"));
        }
        if request.target.contains("?delete") && String::from_utf8_lossy(&request.body).contains("/entry/") {
            self.trims += 1;
        }
        None
    }
}

fn lock(injector: &Mutex<Injector>) -> MutexGuard<'_, Injector> {
    injector.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn run(bench: &mut Bench, count: u32, counts: &mut Counts) -> Result<(), Stop> {
    rounds(bench, count, AT_ONCE, counts, |bench, now, folder, counts| {
        let s3 = Server::s3().map_err(Stop::Missing)?;
        let injector = Arc::<Mutex<Injector>>::default();
        let (shared, port) = (Arc::clone(&injector), s3.port());
        let proxy =
            HttpMock::new(move |request| lock(&shared).reject(request).unwrap_or(Reply::Forward(port)));
        let arguments = vec!["--store".to_owned(), s3.url_at(proxy.port())];
        let mut broker = Broker::over(bench, arguments, &folder.path().join("klamm.log"))?.with(SETTINGS);
        broker.start()?;
        let address = broker.address().to_owned();
        let mut trial = Trial::under_load(bench, folder, broker, &address, counts)?;
        for _ in 0..now {
            await_trim(&mut trial, &injector)?;
            trial.live(bench.millis(100..500))?;
            trial.kill()?;
            trial.counts.faults += 1;
            lock(&injector).limit.get_or_insert_default();
            trial.restart()?;
        }
        let (broker, _) = trial.finish()?;
        let Injector { requests, conflicts, throttled, .. } = *lock(&injector);
        println!("  of {requests} requests, {conflicts} got 409 and {throttled} got 429");
        if conflicts == 0 || throttled == 0 {
            return Err(broker.wrong("did not meet both errors, so the row shows nothing"));
        }
        Ok(())
    })
}

fn await_trim(trial: &mut Trial<'_>, injector: &Mutex<Injector>) -> Result<(), Stop> {
    let (before, deadline) = (lock(injector).trims, Instant::now() + TRIM_LIMIT);
    while lock(injector).trims == before && !trial.is_refused() {
        if Instant::now() > deadline {
            return Err(trial.broker.late(&format!("trims no journal within {TRIM_LIMIT:?}")));
        }
        trial.live(STEP)?;
    }
    Ok(())
}
