//! Compiles a client's pattern, and matches it against many names off the I/O threads.

use std::time::Duration;

use klamm_env::{Clock, offload};
use regex::{Regex, RegexBuilder};

/// The time slice of one offloaded matching job, after which other clients' offloaded jobs get a turn.
const TIME_SLICE: Duration = Duration::from_millis(5);

/// Compiles a pattern that must match a whole name. `bytes_max` limits the size of the compiled pattern.
pub(crate) fn compile_anchored(pattern: &str, bytes_max: usize) -> Result<Regex, regex::Error> {
    let build = |pattern: &str| RegexBuilder::new(pattern).size_limit(bytes_max).build();
    // Validate the pattern by itself first, because `a)|(b` would be valid between parentheses.
    build(pattern)?;
    build(&format!("^(?:{pattern})$"))
}

/// Returns the items that match, in their original order. The matching is offloaded in short time slices.
pub(crate) async fn filter_offloaded<T>(
    clock: &dyn Clock,
    items: Vec<T>,
    is_match: impl Fn(&T) -> bool,
) -> Vec<T> {
    let (mut items, mut matches) = (items.into_iter(), Vec::new());
    while !items.as_slice().is_empty() {
        let slice = || {
            let end = clock.monotonic() + TIME_SLICE;
            for item in items.by_ref() {
                matches.extend(Some(item).filter(&is_match));
                if clock.monotonic() >= end {
                    break;
                }
            }
        };
        offload(slice).await;
        tokio::task::coop::consume_budget().await;
    }
    matches
}

#[cfg(test)]
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn matching_leaves_the_only_worker_to_other_tasks() {
    let is_even_after_another_task = |number: &u8| {
        let (sender, receiver) = std::sync::mpsc::channel();
        tokio::spawn(async move { sender.send(()) });
        receiver.recv_timeout(Duration::from_secs(60)).is_ok() && number.is_multiple_of(2)
    };
    let selecting = async move {
        filter_offloaded(&*klamm_env::Env::os().clock, vec![1, 2, 3, 4], is_even_after_another_task).await
    };
    assert_eq!(tokio::spawn(selecting).await.unwrap(), [2, 4]);
}
