//! A call that takes much longer than usual is made a second time, and the first answer counts. For calls that may be made
//! any number of times: gets, and puts of the same bytes under the same name.
//! Invariant: an answer is one that the store gave. A second put may be answered with "taken" because the first one landed;
//! whoever puts on condition has to look whose bytes are there, as after a lost answer.

use std::{future::Future, pin::pin, sync::Arc};

use futures_util::future::{Either, select};
use klamm_env::Clock;
use object_store::{Error, Result};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::{failure::refused, latency_estimator::LatencyEstimator};

/// Calls of one kind to one store.
pub(crate) struct Hedge {
    clock: Arc<dyn Clock>,
    latency: Mutex<LatencyEstimator>,
}

/// Whether an answer settles the call. After any other failure, an answer that is still under way may be better.
fn settles<T>(answer: &Result<T>) -> bool {
    match answer {
        Ok(_) | Err(Error::AlreadyExists { .. } | Error::NotFound { .. }) => true,
        Err(error) => refused(error),
    }
}

impl Hedge {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, latency: Mutex::default() }
    }

    /// The first answer to a call that moves so many bytes.
    pub(crate) async fn first<T, F>(&self, bytes: u64, call: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let start = self.clock.monotonic();
        let answer = self.race(bytes, call).await;
        if settles(&answer) {
            self.latency.lock().answered(bytes, self.clock.monotonic().saturating_sub(start));
        }
        answer
    }

    async fn race<T, F>(&self, bytes: u64, call: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let mut first = pin!(call());
        let long = self.latency.lock().long(bytes);
        let Some(long) = long else { return first.await };
        if let Ok(answer) = timeout(long, &mut first).await {
            return answer;
        }
        let again = self.latency.lock().send_again();
        if !again {
            return first.await;
        }
        match select(first, pin!(call())).await {
            Either::Left((answer, _)) | Either::Right((answer, _)) if settles(&answer) => answer,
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

    /// Goes with the runtime's virtual time.
    struct Virtual(Instant);

    impl Clock for Virtual {
        fn wall_ms(&self) -> i64 {
            unreachable!("nobody asks")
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

    fn taken() -> Error {
        Error::AlreadyExists { path: "a".to_owned(), source: "412".into() }
    }

    /// How long a try takes, and its answer.
    type Try = (u64, fn() -> Result<u8>);

    /// Calls that usually take 100 ms; then one whose tries take these times and give these answers. What came of it, after how
    /// many milliseconds and tries.
    async fn answers<const N: usize>(tries: [Try; N]) -> (Result<u8>, u128, usize) {
        let hedge = Hedge::new(Arc::new(Virtual(now())));
        for _ in 0..100 {
            let usual = || async {
                sleep(Duration::from_millis(100)).await;
                Ok(0)
            };
            hedge.first(10, usual).await.unwrap();
        }
        let (start, made) = (now(), AtomicUsize::new(0));
        let call = || async {
            let (time, answer) = tries[made.fetch_add(1, Relaxed)];
            sleep(Duration::from_millis(time)).await;
            answer()
        };
        let answer = hedge.first(10, call).await;
        (answer, start.elapsed().as_millis(), made.into_inner())
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_answer_counts() {
        let (answer, after, tries) = answers([(149, || Ok(1))]).await;
        assert!(matches!((answer, after, tries), (Ok(1), 149, 1)), "not much longer than usual");
        let (answer, after, tries) = answers([(10_000, || Ok(1)), (100, || Ok(2))]).await;
        assert!(matches!((answer, after, tries), (Ok(2), 250..=255, 2)), "{after} ms");
        let (answer, after, tries) = answers([(200, || Ok(1)), (100, || Ok(2))]).await;
        assert!(matches!((answer, after, tries), (Ok(1), 200, 2)), "{after} ms");
    }

    #[tokio::test(start_paused = true)]
    async fn taken_is_passed_on() {
        let (answer, ..) = answers([(10_000, || Ok(1)), (100, || Err(taken()))]).await;
        assert!(matches!(answer, Err(Error::AlreadyExists { .. })), "neither a failure nor a success");
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_waits_for_the_other() {
        let (answer, after, _) = answers([(500, || Ok(1)), (10, || Err(busy()))]).await;
        assert!(matches!((answer, after), (Ok(1), 500)));
        let (answer, after, _) = answers([(200, || Err(busy())), (700, || Ok(2))]).await;
        assert!(matches!((answer, after), (Ok(2), 850..=855)), "{after} ms");
        let (answer, ..) = answers([(200, || Err(busy())), (700, || Err(busy()))]).await;
        assert!(matches!(answer, Err(Error::Generic { .. })));
    }
    /// Times as of S3: 60 ms, one in a hundred 200 ms; and one call in a thousand is stuck for 5 s.
    fn far(random: &mut ChaCha8Rng) -> Duration {
        let mut uniform = || (random.next_u64() >> 11) as f64 / (1_u64 << 53) as f64;
        if uniform() < 0.001 {
            return Duration::from_secs(5);
        }
        let normal = (-2.0 * (1.0 - uniform()).ln()).sqrt() * (std::f64::consts::TAU * uniform()).cos();
        Duration::from_secs_f64(0.06 * (0.5176 * normal).exp())
    }

    #[tokio::test(start_paused = true)]
    async fn the_tail_is_short() {
        const CALLS: usize = 20_000;
        let now = now();
        let (hedge, made) = (Hedge::new(Arc::new(Virtual(now))), AtomicUsize::new(0));
        let random = Mutex::new(ChaCha8Rng::seed_from_u64(1));
        let mut times = Vec::new();
        for _ in 0..CALLS {
            let call = || {
                made.fetch_add(1, Relaxed);
                let time = far(&mut random.lock());
                async move {
                    sleep(time).await;
                    Ok(())
                }
            };
            let start = now.elapsed();
            hedge.first(10, call).await.unwrap();
            times.push((now.elapsed() - start).as_millis());
        }
        times.sort_unstable();
        let at = |per_mille: usize| times[CALLS * per_mille / 1000];
        assert!(at(999) < 300, "without second calls it is 5 s: {} ms", at(999));
        assert!(made.into_inner() < CALLS + CALLS / 40, "and few calls are made twice");
    }
}
