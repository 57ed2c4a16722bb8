//! The cases, as steps. Each has a topic of one partition and a group, which starts at the earliest offset.
//!
//! | step | what it does |
//! |---|---|
//! | `create KEY=VALUE…` | creates the topic with these configurations |
//! | `set KEY=VALUE…` | configures the group; `{d}` is the name of its dead-letter topic |
//! | `append abc` | appends a batch; each letter is the key and the value of a record |
//! | `transact END OFFSET` | writes a record in a transaction, ends that so, and waits for this log end offset |
//! | `compacted 0,2-3` | waits until only these offsets are left |
//! | `trim OFFSET`, `start OFFSET` | moves the log's start offset, or the group's |
//! | `lag COUNT` | waits for this lag |
//! | `dead 0#1 CAUSE KEY, …` | expects these dead letters: offset, delivery count, cause, key (`-` for null) |
//! | `a joins [LIMIT]`, `a leaves` | the member `a`, with a strict record limit |
//! | `a gets 0-2#1 TYPE, …` | polls and acknowledges until it has had these offsets with these delivery counts, and no other |
//! | `a holds 0-2#1` | polls until it has records, which must be these, or those after `, in Java also` |
//! | `a sends 0-2 TYPE, …` | acknowledges records that it holds; with `fails`, the broker must refuse |
//! | `a renews 0-2 MS` | renews the locks again and again for so long |
//!
//! Many cases end with a new record, which would come behind any record that the broker wrongly delivers again.

/// librdkafka once dropped records that were delivered again (confluentinc/librdkafka#5354).
pub(super) const ACKNOWLEDGING: &[&str] = &[
    "create",
    "append abcde",
    "a joins",
    "a gets 0#1 accept, 1-2#1 release, 3#1 reject, 4#1 accept, 1#2 accept, 2#2 reject",
    "lag 0",
    "append f",
    "a gets 5#1 accept",
    "a leaves",
];

pub(super) const DELIVERY_LIMIT: &[&str] = &[
    "create",
    "set share.delivery.count.limit=3",
    "append ab",
    "a joins",
    "a gets 0-1#1 release, 0-1#2 release, 0#3 release, 1#3 accept",
    "lag 0",
    "append c",
    "a gets 2#1 accept",
    "a leaves",
];

/// A member that closes gives back what it has not acknowledged.
pub(super) const CLOSING: &[&str] = &[
    "create",
    "append abc",
    "a joins",
    "a holds 0-2#1",
    "a sends 1 accept",
    "a leaves",
    "b joins",
    "b gets 0#2 accept, 2#2 accept",
    "lag 0",
    "b leaves",
];

pub(super) const DEAD_LETTERS: &[&str] = &[
    "create",
    "set errors.deadletterqueue.topic.name={d} share.delivery.count.limit=2",
    "append abc",
    "a joins",
    "a gets 0#1 reject, 1-2#1 accept",
    "dead 0#1 rejected -",
    "set errors.deadletterqueue.copy.record.enable=true",
    "append de",
    "a gets 3#1 release, 4#1 accept, 3#2 release",
    "dead 0#1 rejected -, 3#2 exhausted d",
    "lag 0",
    "a leaves",
];

/// The first locks outlast the first member's poll on a busy machine. The second member's locks must not expire at all.
/// Java's client may go on fetching after a poll. Then `a` takes the second delivery unseen, and `b` gets the third when that expires.
pub(super) const LOCK_TIMEOUT: &[&str] = &[
    "create",
    "set share.record.lock.duration.ms=6000",
    "append abc",
    "a joins",
    "a holds 0-2#1",
    "set share.record.lock.duration.ms=60000",
    "b joins",
    "b holds 0-2#2, in Java also 0-2#3",
    "a fails 0-2 accept",
    "b sends 0-2 accept",
    "lag 0",
    "a leaves",
    "b leaves",
];

pub(super) const RENEWAL: &[&str] = &[
    "create",
    "set share.record.lock.duration.ms=4000",
    "append ab",
    "a joins",
    "a holds 0-1#1",
    "a renews 0-1 5000",
    "a sends 0-1 accept",
    "append c",
    "a gets 2#1 accept",
    "a leaves",
];

/// The start offset is inside a batch. Kafka acquired such records twice (KAFKA-19954), and had no lag for an altered offset
/// (KAFKA-20034).
pub(super) const RECORD_LIMIT: &[&str] = &[
    "create",
    "append abcdefghij",
    "start 2",
    "lag 8",
    "a joins 3",
    "a holds 2-4#1",
    "a sends 2-4 accept",
    "a holds 5-7#1",
    "a sends 5 accept, 6 release, 7 accept",
    "a gets 6#2 accept, 8-9#1 accept",
    "lag 0",
    "a leaves",
];

/// Offsets 1, 3 and 6 are markers.
pub(super) const READ_COMMITTED: &[&str] = &[
    "create",
    "set share.isolation.level=read_committed",
    "transact abort 2",
    "transact commit 4",
    "transact leave 5",
    "a joins",
    "a gets 2#1 accept",
    "transact abort 7",
    "append a",
    "a gets 7#1 accept",
    "lag 0",
    "a leaves",
];

pub(super) const READ_UNCOMMITTED: &[&str] = &[
    "create",
    "transact abort 2",
    "transact commit 4",
    "transact leave 5",
    "a joins",
    "a gets 0#1 accept, 2#1 accept, 4#1 accept",
    "transact commit 7",
    "append a",
    "a gets 5#1 accept, 7#1 accept",
    "lag 0",
    "a leaves",
];

/// The log's start passes records that wait for their second delivery, and records that were never delivered.
pub(super) const TRIMMED: &[&str] = &[
    "create",
    "append abc",
    "a joins",
    "a holds 0-2#1",
    "a leaves",
    "append de",
    "append fg",
    "trim 5",
    "b joins",
    "b gets 5-6#1 accept",
    "lag 0",
    "b leaves",
];

/// Gaps inside a batch, at its end, and between batches. The first compaction ends a segment with the batch that the second one empties.
pub(super) const COMPACTED: &[&str] = &[
    "create cleanup.policy=compact max.compaction.lag.ms=1",
    "append acc",
    "append xy",
    "compacted 0,2-4",
    "append def",
    "append bxyf",
    "append z",
    "compacted 0,2,5-6,8-12",
    "a joins",
    "a gets 0#1 accept, 2#1 release, 5-6#1 accept, 8-12#1 accept, 2#2 accept",
    "lag 0",
    "append w",
    "a gets 13#1 accept",
    "a leaves",
];

/// Before and after a restart. Kafka skipped the records between acknowledged ones (KAFKA-18494).
pub(super) const RESTART: [&[&str]; 2] = [
    &[
        "create",
        "append abcdefgh",
        "a joins",
        "a holds 0-7#1",
        "a sends 0 accept, 1-2 release, 3 reject, 4 accept, 5-6 release, 7 accept",
        "a leaves",
        "append i",
    ],
    &["lag 5", "b joins", "b gets 1-2#2 accept, 5-6#2 accept, 8#1 accept", "lag 0", "b leaves"],
];
