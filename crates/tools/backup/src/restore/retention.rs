//! Lets retention stand still between a backup and its restore, so that each restored record has the time left that it had. No I/O.

use klamm_api::backup::Topic;

/// `klamm_cluster::topic_config::RETENTION_PAUSE`
const PAUSE_KEY: &str = "klamm.retention.pause";

/// Adds the time from `backup_ms` to `now_ms` to the pause of a topic's retention. A topic whose records don't expire gets none.
pub(super) fn pause(topic: &mut Topic, backup_ms: i64, now_ms: i64) {
    let earlier = topic.configs.remove(PAUSE_KEY);
    let deletes = topic.retention.get("cleanup.policy").is_some_and(|policy| policy.contains("delete"));
    let retention_ms = topic.retention.get("retention.ms").and_then(|ms| ms.parse::<i64>().ok());
    let Some(retention_ms) = retention_ms.filter(|ms| deletes && *ms >= 0) else { return };
    let earlier = earlier.as_ref().and_then(|pause| pause.split_once(':'));
    let earlier = earlier.and_then(|(end, length)| end.parse::<i64>().ok().zip(length.parse::<i64>().ok()));
    let earlier_ms = earlier
        .filter(|(end_ms, _)| backup_ms.saturating_sub(retention_ms) < *end_ms)
        .map_or(0, |(_, ms)| ms);
    let length_ms = now_ms.saturating_sub(backup_ms).max(0).saturating_add(earlier_ms);
    topic.configs.insert(PAUSE_KEY.to_owned(), format!("{now_ms}:{length_ms}"));
}

#[cfg(test)]
#[test]
fn pauses_add_up_while_records_of_the_earlier_restore_remain() {
    let retention = [("cleanup.policy", "delete"), ("retention.ms", "100")];
    let retention = retention.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let mut topic = Topic { retention, ..Topic::default() };
    for (backup_ms, now_ms, expected) in
        [(1000, 1500, "1500:500"), (1550, 1560, "1560:510"), (1700, 1720, "1720:20")]
    {
        pause(&mut topic, backup_ms, now_ms);
        assert_eq!(topic.configs[PAUSE_KEY], expected);
    }
}
