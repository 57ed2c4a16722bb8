//! A mirror can copy a record before its schema. So in a mirrored topic, a schema counts as missing only for records that have waited.

use std::time::Duration;

const WAIT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct SchemaWait {
    /// The offset in each partition below which the records have waited.
    waited: Vec<i64>,
    /// The start of the current wait, and the partitions' ends at that time.
    current: Option<(Duration, Vec<i64>)>,
}

impl SchemaWait {
    pub(crate) fn has_waited(&mut self, partition: i32, offset: i64, now: Duration) -> bool {
        if let Some((_, ends)) = self.current.take_if(|(started_at, _)| now >= *started_at + WAIT) {
            self.waited = ends;
        }
        self.waited.get(partition as usize).is_some_and(|end| offset < *end)
    }

    /// Starts a wait for the records below `ends`, unless one is running.
    pub(crate) fn start(&mut self, ends: Vec<i64>, now: Duration) {
        self.current.get_or_insert((now, ends));
    }
}

#[test]
fn only_records_from_before_a_wait_have_waited() {
    let mut wait = SchemaWait::default();
    wait.start(vec![5], Duration::ZERO);
    wait.start(vec![9], WAIT / 2);
    assert_eq!(
        [(4, WAIT / 2), (4, WAIT), (5, WAIT * 9)].map(|(offset, now)| wait.has_waited(0, offset, now)),
        [false, true, false]
    );
}
