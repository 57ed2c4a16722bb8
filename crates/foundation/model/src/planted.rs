//! Deliberate bugs, which prove that the tests can detect them. Without the feature `planted`, every check is the constant `false`, and the
//! bugs are compiled out. With the feature, at most one bug is active, for the whole process.

use std::fmt;

use crate::FormatLevel;

/// A realistic programming mistake that the simulator can enable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Bug {
    /// Written data is treated as durable without a sync.
    SkipSync = 1,
    /// Replies are sent before their journal entry is durable.
    AnswerEarly,
    /// Duplicate batches of an idempotent producer are not detected.
    ForgetProducerWindow,
    /// A snapshot stores a log end offset that is one too low.
    ReuseOffset,
    /// A journal entry is accepted without checking the hash of the previous entry or the checksum of its payload.
    IgnoreHashChain,
    /// A commit of several offsets stores only the first.
    LoseCommit,
    /// Offset commits from earlier generations of a group are accepted.
    SkipGenerationCheck,
    /// Readers see records that are not durable yet.
    ServePastHighWatermark,
    /// The journal entries after a checkpoint are not replayed.
    DropTailOnCheckpoint,
    /// Journal entries are deleted before the head marker that replaces them is written.
    DeleteBeforeHead,
    /// A fetch session treats a partition as unchanged whenever its log start offset is unchanged.
    SessionForgetsChange,
    /// In-memory topics start at offset 0 again after a restart.
    MemoryReusesOffsets,
    /// The new subscription of a member that rejoins its group is ignored.
    KeepSubscription,
    /// A conditional put whose key already exists is treated as successful.
    AcceptOccupied,
    /// A put that got no response is treated as successful.
    UnknownIsDone,
    /// A checkpoint refers to a segment that is still being written.
    NameBeforeDurable,
    /// A new owner deletes segments of earlier owners although its checkpoint refers to them.
    SweepWhatIsNamed,
    /// The input segments of a merge are deleted while the head still refers to them.
    DeleteMergedEarly,
    /// A partition that moves to another shard loses its producer state.
    MoveForgetsProducers,
    /// A moving partition still accepts produce requests while its last records are copied.
    MoveTakesMore,
    /// Records that arrived while a moving partition was being copied are lost.
    MoveForgetsRest,
    /// A replaced owner refuses producers based on its stale state.
    JudgeOnOldState,
    /// A broker that has lost contact with the controller keeps reporting offsets, which may be stale.
    AnswerCutOff,
    /// A broker keeps running a shard although another broker has owned it in the meantime.
    KeepAfterHandover,
    /// A broker that missed entries of the metadata journal continues after the gap.
    FollowOverGap,
    /// A delayed step of a partition's move is applied again after a later move.
    RepeatLateStep,
    /// A replaced controller responds to topic requests from its stale state.
    AnswerOldTopics,
    /// A broker that has lost contact with the controller takes over, although the metadata journal shows that the controller is active.
    SeizeMetadata,
    /// A replica counts as having an entry before the entry is synced to its disk.
    CountUnsynced,
    /// A replica that copies a value omits the value's last bytes.
    LoseTail,
    /// A segment is copied to the remote tier without its last bytes.
    CopyWithoutTail,
    /// A producer whose transaction is aborted by the coordinator keeps its epoch, and so is not fenced.
    KeepEpoch,
    /// `read_committed` consumers receive the records of open transactions.
    ShowUndecided,
    /// A partition's snapshot omits the open transactions.
    ForgetOpen,
    /// A repeated end marker of an earlier transaction ends the transaction that is open now.
    EndAgain,
    /// A partition's snapshot omits the aborted transactions.
    ForgetAborted,
    /// Compaction removes tombstones before their delete horizon, so consumers can miss them.
    DropTombstones,
    /// One of a transaction's partitions does not get the end marker.
    LoseMarker,
    /// The offsets of an aborted transaction are committed.
    CommitAbortedOffsets,
    /// A member of a consumer group is assigned a partition that another member has not revoked yet.
    AssignBeforeRevoke,
    /// A member of a streams group is assigned an active task that another member has not revoked yet.
    AssignTaskBeforeRevoke,
    /// A share group redelivers a record that was accepted at its second delivery.
    ForgetAcceptance,
    /// A share group never redelivers a record that was released, or whose lock expired.
    ReleaseDropsRecord,
    /// A shard accepts records until the disk is completely full.
    IgnoreFreeSpace,
    /// A replica copies a value without verifying it.
    CopyUnverified,
    /// Retention uses the system's wall clock instead of the steady clock.
    TrustWallClock,
    /// A takeover does not seal the previous owner's bundle log.
    SkipBundleSeal,
    /// A closed bundle log is deleted before its shards have trimmed their journals.
    DeleteBundlesEarly,
    /// An owner appends staged batches without waiting for the proxy's previous call.
    RelayOutOfOrder,
    /// A proxy acknowledges batches whose call to the owner got no response.
    RelayAssumesSuccess,
    /// A trim deletes the journal entries that are parts of segments.
    TrimRetainedEntries,
    /// A bundle that was listed, and that the store then reports as missing, is skipped.
    SkipMissingBundle,
    /// A listing of a bundle log is taken to be complete.
    TrustShortListing,
    /// A shard whose journal is missing starts empty.
    StartLostShardEmpty,
    /// A replica whose log became shorter is still taken to have the entries that it acknowledged.
    TrustRolledBackDisk,
    /// A stop is approved as if all other brokers worked.
    ApproveWithoutProof,
    /// A group changes its voters although the new ones have no working majority.
    MoveWithoutProof,
    /// A group without a quorum goes on from the surviving replica with the shortest log.
    RescueShortestLog,
    /// A group without a quorum goes on without the entries that its survivor has not applied.
    RescueOnlyAppliedEntries,
    /// A broker uses a store without comparing the store's label with its own configuration.
    IgnoreStoreLabels,
}

impl Bug {
    /// The bugs that the simulation of a single broker detects.
    pub const SINGLE_BROKER: [Self; 16] = [
        Self::SkipSync,
        Self::AnswerEarly,
        Self::ForgetProducerWindow,
        Self::ReuseOffset,
        Self::IgnoreHashChain,
        Self::LoseCommit,
        Self::SkipGenerationCheck,
        Self::ServePastHighWatermark,
        Self::DropTailOnCheckpoint,
        Self::DeleteBeforeHead,
        Self::SessionForgetsChange,
        Self::MemoryReusesOffsets,
        Self::KeepSubscription,
        Self::MoveForgetsProducers,
        Self::MoveTakesMore,
        Self::MoveForgetsRest,
    ];

    /// The bugs that appear when several owners compete for shards in an object store.
    pub const OBJECTS: [Self; 13] = [
        Self::AnswerEarly,
        Self::ForgetProducerWindow,
        Self::ReuseOffset,
        Self::ServePastHighWatermark,
        Self::DropTailOnCheckpoint,
        Self::DeleteBeforeHead,
        Self::AcceptOccupied,
        Self::UnknownIsDone,
        Self::NameBeforeDurable,
        Self::SweepWhatIsNamed,
        Self::TrimRetainedEntries,
        Self::DeleteMergedEarly,
        Self::CopyWithoutTail,
    ];

    /// The bugs that appear when several brokers share a store.
    pub const CLUSTER: [Self; 7] = [
        Self::JudgeOnOldState,
        Self::AnswerCutOff,
        Self::KeepAfterHandover,
        Self::FollowOverGap,
        Self::RepeatLateStep,
        Self::AnswerOldTopics,
        Self::SeizeMetadata,
    ];

    /// The bugs that appear when several brokers replicate to each other's disks.
    pub const DISKS: [Self; 2] = [Self::CountUnsynced, Self::LoseTail];

    /// The bugs in transactions and compaction, which appear in the same simulated clusters as `CLUSTER`.
    pub const TRANSACTIONS: [Self; 8] = [
        Self::KeepEpoch,
        Self::ShowUndecided,
        Self::ForgetOpen,
        Self::EndAgain,
        Self::LoseMarker,
        Self::CommitAbortedOffsets,
        Self::ForgetAborted,
        Self::DropTombstones,
    ];

    /// The bugs in consumer groups (KIP-848).
    pub const CONSUMER_GROUPS: [Self; 1] = [Self::AssignBeforeRevoke];

    /// The bugs in streams groups (KIP-1071).
    pub const STREAMS_GROUPS: [Self; 1] = [Self::AssignTaskBeforeRevoke];

    /// The bugs in share groups (KIP-932).
    pub const SHARE_GROUPS: [Self; 2] = [Self::ForgetAcceptance, Self::ReleaseDropsRecord];

    /// The bugs that appear only with full disks, corrupt files and wrong clocks, respectively.
    pub const MACHINES: [Self; 3] = [Self::IgnoreFreeSpace, Self::CopyUnverified, Self::TrustWallClock];

    /// The bugs in bundle logs and in zone-local writes.
    pub const ZONES: [Self; 4] =
        [Self::SkipBundleSeal, Self::DeleteBundlesEarly, Self::RelayOutOfOrder, Self::RelayAssumesSuccess];

    /// The bugs that appear only with false 404s, short listings, lost prefixes and stray brokers, respectively.
    pub const ACCIDENTS: [Self; 4] = [
        Self::SkipMissingBundle,
        Self::TrustShortListing,
        Self::StartLostShardEmpty,
        Self::IgnoreStoreLabels,
    ];

    /// The bugs that appear only when a broker's disk loses its latest writes.
    pub const ROLLBACKS: [Self; 1] = [Self::TrustRolledBackDisk];

    /// The bugs that appear only with an operator's commands.
    pub const INCIDENTS: [Self; 4] = [
        Self::ApproveWithoutProof,
        Self::MoveWithoutProof,
        Self::RescueShortestLog,
        Self::RescueOnlyAppliedEntries,
    ];

    /// Looks a bug up by the name of its variant.
    pub fn named(name: &str) -> Result<Self, UnknownBug> {
        let all = [
            &Self::SINGLE_BROKER[..],
            &Self::OBJECTS,
            &Self::CLUSTER,
            &Self::DISKS,
            &Self::TRANSACTIONS,
            &Self::CONSUMER_GROUPS,
            &Self::STREAMS_GROUPS,
            &Self::SHARE_GROUPS,
            &Self::MACHINES,
            &Self::ZONES,
            &Self::ACCIDENTS,
            &Self::ROLLBACKS,
            &Self::INCIDENTS,
        ]
        .concat();
        let found = all.iter().find(|bug| format!("{bug:?}") == name).copied();
        found.ok_or_else(|| UnknownBug { name: name.to_owned(), known: all })
    }
}

/// No [`Bug`] has the requested name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownBug {
    name: String,
    known: Vec<Bug>,
}

impl fmt::Display for UnknownBug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no planted bug is called {}; they are {:?}", self.name, self.known)
    }
}

impl std::error::Error for UnknownBug {}

#[cfg(feature = "planted")]
static PLANTED: std::sync::atomic::AtomicU8 = std::sync::atomic::AtomicU8::new(0);

/// Activates `bug` for the whole process.
#[cfg(feature = "planted")]
pub fn plant(bug: Bug) {
    PLANTED.store(bug as u8, std::sync::atomic::Ordering::Relaxed);
}

/// Whether `bug` is active.
#[cfg(feature = "planted")]
pub fn planted(bug: Bug) -> bool {
    PLANTED.load(std::sync::atomic::Ordering::Relaxed) == bug as u8
}

/// Whether the bug is active, which it never is without the feature `planted`.
#[cfg(not(feature = "planted"))]
pub const fn planted(_: Bug) -> bool {
    false
}

#[cfg(feature = "planted")]
static REPEATING: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);

/// Makes retried calls between brokers arrive again later, as if the network had delayed a duplicate.
#[cfg(feature = "planted")]
pub fn enable_duplicate_calls() {
    REPEATING.store(true, std::sync::atomic::Ordering::Relaxed);
}

/// Whether delayed duplicates of calls between brokers are simulated.
#[cfg(feature = "planted")]
pub fn duplicate_calls_enabled() -> bool {
    REPEATING.load(std::sync::atomic::Ordering::Relaxed)
}

/// Whether delayed duplicates of calls between brokers are simulated. Always false without the feature `planted`.
#[cfg(not(feature = "planted"))]
pub const fn duplicate_calls_enabled() -> bool {
    false
}

#[cfg(feature = "planted")]
static COMBINING: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);

/// Makes remote shards of any size combine their segments, a few at a time, and retain small entries as parts. Simulated shards are
/// otherwise too small to do so.
#[cfg(feature = "planted")]
pub fn enable_early_segment_combining() {
    COMBINING.store(true, std::sync::atomic::Ordering::Relaxed);
}

/// Whether small shards combine their segments.
#[cfg(feature = "planted")]
pub fn early_segment_combining_enabled() -> bool {
    COMBINING.load(std::sync::atomic::Ordering::Relaxed)
}

/// Whether small shards combine their segments.
#[cfg(not(feature = "planted"))]
pub const fn early_segment_combining_enabled() -> bool {
    false
}

#[cfg(feature = "planted")]
static LEVEL_USED: std::sync::atomic::AtomicI16 = std::sync::atomic::AtomicI16::new(FormatLevel::FIRST.0);

/// Records for the simulator that data of this format level was encoded. Every encoder of a format above the first level calls it.
#[cfg(feature = "planted")]
pub fn record_format_level_use(level: FormatLevel) {
    LEVEL_USED.fetch_max(level.0, std::sync::atomic::Ordering::Relaxed);
}

/// Does nothing without the feature `planted`. With the feature, it records for the simulator that data of this format level was encoded.
/// Every encoder of a format above the first level calls it.
#[cfg(not(feature = "planted"))]
pub const fn record_format_level_use(_: FormatLevel) {}

/// The highest format level that this process has encoded.
#[cfg(feature = "planted")]
pub fn highest_format_level_used() -> FormatLevel {
    FormatLevel(LEVEL_USED.load(std::sync::atomic::Ordering::Relaxed))
}

/// Returns the first level, because the levels in use are recorded only with the feature `planted`.
#[cfg(not(feature = "planted"))]
pub const fn highest_format_level_used() -> FormatLevel {
    FormatLevel::FIRST
}
