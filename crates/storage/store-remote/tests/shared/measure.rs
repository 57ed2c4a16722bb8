//! How fast a carrier is.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, stream};

/// What is appended in measurements.
pub(crate) const VALUE: &[u8] = &[7; 4096];
const FOR: Duration = Duration::from_secs(5);

/// Makes calls, so many at a time, and prints how many there were in a second.
#[allow(clippy::disallowed_methods, reason = "it measures time")]
pub(crate) async fn measure<F: Future<Output = ()>>(what: &str, in_flight: usize, call: impl Fn(u64) -> F) {
    let start = Instant::now();
    let calls = stream::iter(0..).take_while(|_| std::future::ready(start.elapsed() < FOR)).map(call);
    let made = pin!(calls.buffer_unordered(in_flight)).count().await;
    println!("{what}, {in_flight} in flight: {:.0} a second", made as f64 / start.elapsed().as_secs_f64());
}
