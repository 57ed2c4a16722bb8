//! A helper for measuring a carrier's throughput.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, stream};

/// The 4 KiB value that benchmarks append.
pub(crate) const VALUE: &[u8] = &[7; 4096];
const DURATION: Duration = Duration::from_secs(5);

/// Runs `call` repeatedly for `DURATION`, with `in_flight` concurrent calls, and prints the number of calls per second.
#[allow(clippy::disallowed_methods, reason = "it measures time")]
pub(crate) async fn measure<F: Future<Output = ()>>(label: &str, in_flight: usize, call: impl Fn(u64) -> F) {
    let start = Instant::now();
    let calls = stream::iter(0..).take_while(|_| std::future::ready(start.elapsed() < DURATION)).map(call);
    let completed = pin!(calls.buffer_unordered(in_flight)).count().await;
    println!(
        "{label}, {in_flight} in flight: {:.0} a second",
        completed as f64 / start.elapsed().as_secs_f64()
    );
}
