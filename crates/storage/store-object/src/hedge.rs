//! Hedged requests: a call that takes much longer than usual is sent a second time, and the first definitive response wins. Only for
//! idempotent calls: gets, and puts of the same bytes under the same name.
//! Invariant: every result comes from the store. The second put may get "already exists" because the first one succeeded. The caller of a
//! conditional put must then read the object to see whose bytes it holds, as after a lost response.

use std::{future::Future, pin::pin, sync::Arc};

use futures_util::future::{Either, select};
use klamm_env::Clock;
use object_store::{Error, Result};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::{failure::refused, latency_estimator::LatencyEstimator};

/// Hedges one kind of call (puts or gets) to one store, and tracks its latency.
pub(crate) struct RequestHedger {
    clock: Arc<dyn Clock>,
    latency: Mutex<LatencyEstimator>,
}

/// Returns whether a response decides the call. After any other failure, the attempt that is still in flight may succeed.
fn is_definitive<T>(response: &Result<T>) -> bool {
    match response {
        Ok(_) | Err(Error::AlreadyExists { .. } | Error::NotFound { .. }) => true,
        Err(error) => refused(error),
    }
}

impl RequestHedger {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, latency: Mutex::default() }
    }

    /// Runs a call that transfers `bytes` bytes, hedges it if it is slow, and returns the first definitive response.
    pub(crate) async fn run<T, F>(&self, bytes: u64, call: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let start = self.clock.monotonic();
        let response = self.race_with_hedge(bytes, call).await;
        if is_definitive(&response) {
            self.latency.lock().record(bytes, self.clock.monotonic().saturating_sub(start));
        }
        response
    }

    async fn race_with_hedge<T, F>(&self, bytes: u64, call: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let mut first = pin!(call());
        let delay = self.latency.lock().hedge_delay(bytes);
        let Some(delay) = delay else { return first.await };
        if let Ok(response) = timeout(delay, &mut first).await {
            return response;
        }
        let may_hedge = self.latency.lock().try_spend_hedge_budget();
        if !may_hedge {
            return first.await;
        }
        match select(first, pin!(call())).await {
            Either::Left((response, _)) | Either::Right((response, _)) if is_definitive(&response) => {
                response
            }
            Either::Left((_, second)) => second.await,
            Either::Right((_, first)) => first.await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicUsize, Ordering::Relaxed},
        time::Duration,
    };

    use rand_chacha::{
        ChaCha8Rng,
        rand_core::{Rng as _, SeedableRng as _},
    };
    use tokio::time::{Instant, sleep};

    use super::*;

    /// A clock that follows Tokio's virtual time.
    struct VirtualClock(Instant);

    impl Clock for VirtualClock {
        fn wall_ms(&self) -> i64 {
            unreachable!("hedging does not read the wall clock")
        }

        fn monotonic(&self) -> Duration {
            self.0.elapsed()
        }
    }

    #[expect(clippy::disallowed_methods, reason = "the time is virtual")]
    fn now() -> Instant {
        Instant::now()
    }

    fn busy() -> Error {
        Error::Generic { store: "test", source: "503".into() }
    }

    fn already_exists() -> Error {
        Error::AlreadyExists { path: "a".to_owned(), source: "412".into() }
    }

    /// The duration of one attempt in milliseconds, and its response.
    type Attempt = (u64, fn() -> Result<u8>);

    /// Warms a hedge up with calls of 100 ms, then runs one call whose attempts behave as in `attempts`. Returns its result, the elapsed
    /// milliseconds and the number of attempts made.
    async fn run_attempts<const N: usize>(attempts: [Attempt; N]) -> (Result<u8>, u128, usize) {
        let hedge = RequestHedger::new(Arc::new(VirtualClock(now())));
        for _ in 0..100 {
            let usual = || async {
                sleep(Duration::from_millis(100)).await;
                Ok(0)
            };
            hedge.run(10, usual).await.unwrap();
        }
        let (start, calls_made) = (now(), AtomicUsize::new(0));
        let call = || async {
            let (time, response) = attempts[calls_made.fetch_add(1, Relaxed)];
            sleep(Duration::from_millis(time)).await;
            response()
        };
        let response = hedge.run(10, call).await;
        (response, start.elapsed().as_millis(), calls_made.into_inner())
    }

    #[tokio::test(start_paused = true)]
    async fn first_response_wins() {
        let (response, elapsed_ms, attempts) = run_attempts([(149, || Ok(1))]).await;
        assert!(matches!((response, elapsed_ms, attempts), (Ok(1), 149, 1)), "not much longer than usual");
        let (response, elapsed_ms, attempts) = run_attempts([(10_000, || Ok(1)), (100, || Ok(2))]).await;
        assert!(matches!((response, elapsed_ms, attempts), (Ok(2), 250..=255, 2)), "{elapsed_ms} ms");
        let (response, elapsed_ms, attempts) = run_attempts([(200, || Ok(1)), (100, || Ok(2))]).await;
        assert!(matches!((response, elapsed_ms, attempts), (Ok(1), 200, 2)), "{elapsed_ms} ms");
    }

    #[tokio::test(start_paused = true)]
    async fn already_exists_is_definitive() {
        let (response, ..) = run_attempts([(10_000, || Ok(1)), (100, || Err(already_exists()))]).await;
        assert!(matches!(response, Err(Error::AlreadyExists { .. })), "neither a failure nor a success");
    }

    #[tokio::test(start_paused = true)]
    async fn transient_failure_waits_for_the_other_attempt() {
        let (response, elapsed_ms, _) = run_attempts([(500, || Ok(1)), (10, || Err(busy()))]).await;
        assert!(matches!((response, elapsed_ms), (Ok(1), 500)));
        let (response, elapsed_ms, _) = run_attempts([(200, || Err(busy())), (700, || Ok(2))]).await;
        assert!(matches!((response, elapsed_ms), (Ok(2), 850..=855)), "{elapsed_ms} ms");
        let (response, ..) = run_attempts([(200, || Err(busy())), (700, || Err(busy()))]).await;
        assert!(matches!(response, Err(Error::Generic { .. })));
    }
    /// Samples a latency like that of S3: a median of 60 ms and a 99th percentile of 200 ms. One call in a thousand stalls for 5 s.
    fn sample_s3_latency(rng: &mut ChaCha8Rng) -> Duration {
        let mut uniform = || (rng.next_u64() >> 11) as f64 / (1_u64 << 53) as f64;
        if uniform() < 0.001 {
            return Duration::from_secs(5);
        }
        let normal = (-2.0 * (1.0 - uniform()).ln()).sqrt() * (std::f64::consts::TAU * uniform()).cos();
        Duration::from_secs_f64(0.06 * (0.5176 * normal).exp())
    }

    #[tokio::test(start_paused = true)]
    async fn hedging_cuts_tail_latency() {
        const CALLS: usize = 20_000;
        let now = now();
        let (hedge, calls_made) = (RequestHedger::new(Arc::new(VirtualClock(now))), AtomicUsize::new(0));
        let rng = Mutex::new(ChaCha8Rng::seed_from_u64(1));
        let mut times = Vec::new();
        for _ in 0..CALLS {
            let call = || {
                calls_made.fetch_add(1, Relaxed);
                let time = sample_s3_latency(&mut rng.lock());
                async move {
                    sleep(time).await;
                    Ok(())
                }
            };
            let start = now.elapsed();
            hedge.run(10, call).await.unwrap();
            times.push((now.elapsed() - start).as_millis());
        }
        times.sort_unstable();
        let at = |per_mille: usize| times[CALLS * per_mille / 1000];
        assert!(at(999) < 300, "without second calls it is 5 s: {} ms", at(999));
        assert!(calls_made.into_inner() < CALLS + CALLS / 40, "and few calls are made twice");
    }
}
