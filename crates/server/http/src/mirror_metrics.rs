//! Metrics about the mirrored partitions that this broker leads.

use std::{collections::BTreeMap, fmt};

use klamm_broker::mirror::TopicMetrics;
use prometheus_client::encoding::DescriptorEncoder;

use crate::metric_families::{counters, gauges};

/// The maximum number of topics with their own series. The topic traffic metrics have the same limit.
const TOPICS_MAX: usize = 1000;
/// The topic label for the sum of the topics beyond the limit. No real topic can have this name.
const OTHER_TOPICS_LABEL: &str = "(others)";

pub(crate) fn encode(out: &mut DescriptorEncoder<'_>, topics: Vec<TopicMetrics>) -> fmt::Result {
    let topics = sum_topics_beyond_limit(topics);
    let labels = |one: &TopicMetrics| [("mirror", one.mirror.clone()), ("topic", one.topic.clone())];
    let lags = topics.iter().map(|one| (labels(one), i64::try_from(one.lag).unwrap_or(i64::MAX)));
    gauges(out, "klamm_mirror_lag", "Offsets that are still to be copied from a mirror's source", lags)?;
    let bytes = topics.iter().map(|one| (labels(one), one.copied_bytes));
    counters(
        out,
        "klamm_mirror_copied_bytes",
        "Bytes of the batches that were copied from a mirror's source",
        bytes,
    )?;
    let stalls = topics.iter().map(|one| (labels(one), one.is_stalled.into()));
    gauges(out, "klamm_mirror_stalled", "Whether a mirrored topic has failed, or its last fetch has", stalls)
}

/// Retains the first `TOPICS_MAX` topics by name, and sums the remaining ones into one entry per mirror.
fn sum_topics_beyond_limit(mut topics: Vec<TopicMetrics>) -> Vec<TopicMetrics> {
    topics.sort_unstable_by(|a, b| a.topic.cmp(&b.topic));
    let mut others = BTreeMap::<String, TopicMetrics>::new();
    for one in topics.split_off(topics.len().min(TOPICS_MAX)) {
        let add = |sum: &mut TopicMetrics| {
            sum.lag = sum.lag.saturating_add(one.lag);
            sum.copied_bytes = sum.copied_bytes.saturating_add(one.copied_bytes);
            sum.is_stalled |= one.is_stalled;
        };
        let sum = others.entry(one.mirror.clone()).and_modify(add);
        sum.or_insert(TopicMetrics { topic: OTHER_TOPICS_LABEL.to_owned(), ..one });
    }
    topics.extend(others.into_values());
    topics
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_beyond_the_limit_are_summed() {
        let topic = |index| TopicMetrics {
            mirror: "default".to_owned(),
            topic: format!("{index:05}"),
            lag: 2,
            copied_bytes: 10,
            is_stalled: index == TOPICS_MAX + 1,
        };
        let topics = sum_topics_beyond_limit((0..TOPICS_MAX + 3).rev().map(topic).collect());
        let [others] = &topics[TOPICS_MAX..] else { panic!("there are {} series", topics.len()) };
        assert_eq!(
            (&*others.topic, others.lag, others.copied_bytes, others.is_stalled),
            (OTHER_TOPICS_LABEL, 6, 30, true)
        );
    }
}
