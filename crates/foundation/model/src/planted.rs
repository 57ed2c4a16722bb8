//! Bugs on purpose, so that tests can show that they are found. Without the feature `planted` none is there: the
//! compiler sees `false`. With it, at most one is, for the whole process.

use std::fmt;

use crate::FormatLevel;

/// A mistake that a programmer could make.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Bug {
    /// Written is taken for durable.
    SkipSync = 1,
    /// Replies do not wait for their entry.
    AnswerEarly,
    /// Duplicates of a producer are not known.
    ForgetProducerWindow,
    /// A snapshot's end of a log is one too low.
    ReuseOffset,
    /// An entry counts whatever its hashes say: of the one before it, and of its payload.
    IgnoreHashChain,
    /// A commit of several offsets stores the first.
    LoseCommit,
    /// Commits of earlier generations are taken.
    SkipGenerationCheck,
    /// Readers see what is not durable.
    ServePastHighWatermark,
    /// Of the journal behind a checkpoint nothing is replayed.
    DropTailOnCheckpoint,
    /// Entries go before the head marker that replaces them is there.
    DeleteBeforeHead,
    /// A fetch session takes partitions whose log start is as it was for unchanged.
    SessionForgetsChange,
    /// Topics in memory begin at offset 0 after a restart.
    MemoryReusesOffsets,
    /// What a member says when it joins again is not heard.
    KeepSubscription,
    /// A put that finds its name taken counts as done.
    AcceptOccupied,
    /// A put without an answer counts as done.
    UnknownIsDone,
    /// A checkpoint names a segment whose bytes are still on their way.
    NameBeforeDurable,
    /// A new owner removes segments of earlier owners that its checkpoint names.
    SweepWhatIsNamed,
    /// The inputs of a merge are deleted while the head still names them.
    DeleteMergedEarly,
    /// A partition that moves to another shard leaves its producers behind.
    MoveForgetsProducers,
    /// A partition that moves takes records of producers while the last ones are copied.
    MoveTakesMore,
    /// What came while a partition was copied stays behind.
    MoveForgetsRest,
    /// A replaced owner refuses producers by what it knew.
    JudgeOnOldState,
    /// A broker that does not hear of the controller tells offsets as before.
    AnswerCutOff,
    /// A broker goes on with a shard that was another's meanwhile.
    KeepAfterHandover,
    /// A broker that missed entries of the metadata goes on behind them.
    FollowOverGap,
    /// A step of a partition's move is done again after a later move.
    RepeatLateStep,
    /// A controller that was replaced answers about topics by what it knew.
    AnswerOldTopics,
    /// A broker that does not hear the controller takes its place, though the metadata shows that there is one.
    SeizeMetadata,
    /// A leader of replicas that starts again goes on in its term.
    LeadAgain,
    /// A replica counts as having an entry before its disk has it.
    CountUnsynced,
    /// A replica that copies a value leaves its end out.
    LoseTail,
    /// A segment that is copied to the far store lacks its end there.
    CopyWithoutTail,
    /// A producer that loses its transactional id keeps its epoch.
    KeepEpoch,
    /// Consumers that want committed records get those of open transactions.
    ShowUndecided,
    /// A snapshot of a partition leaves out which transactions are open.
    ForgetOpen,
    /// The end of an earlier transaction ends the one that is open.
    EndAgain,
    /// A snapshot of a partition leaves out which transactions were aborted.
    ForgetAborted,
    /// Compaction lets deletions go before readers heard of them.
    DropTombstones,
    /// One of several partitions is not told that a transaction ended.
    LoseMarker,
    /// The offsets of an aborted transaction are committed.
    CommitAbortedOffsets,
    /// A member of a consumer group gets a partition that another has not revoked yet.
    AssignBeforeRevoke,
    /// A share group delivers a record again that was accepted at its second delivery.
    ForgetAcceptance,
    /// A share group never delivers a record again that was released, or whose lock ran out.
    ReleaseDropsRecord,
    /// A shard takes records until no byte of the disk is left.
    IgnoreFreeSpace,
    /// A replica copies a value without verifying it.
    CopyUnverified,
    /// Retention goes by the system's wall clock.
    TrustWallClock,
}

impl Bug {
    /// All that show themselves in one whole broker.
    pub const ALL: [Self; 16] = [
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

    /// Those that show themselves where several owners compete for shards in an object store.
    pub const OBJECTS: [Self; 12] = [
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
        Self::DeleteMergedEarly,
        Self::CopyWithoutTail,
    ];

    /// Those that show themselves where several whole brokers share a store.
    pub const CLUSTER: [Self; 7] = [
        Self::JudgeOnOldState,
        Self::AnswerCutOff,
        Self::KeepAfterHandover,
        Self::FollowOverGap,
        Self::RepeatLateStep,
        Self::AnswerOldTopics,
        Self::SeizeMetadata,
    ];

    /// Those that show themselves where several whole brokers replicate to each other's disks.
    pub const DISKS: [Self; 3] = [Self::LeadAgain, Self::CountUnsynced, Self::LoseTail];

    /// Those of transactions and compaction, which show themselves in the same clusters.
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

    /// Those of consumer groups (KIP-848).
    pub const CONSUMER_GROUPS: [Self; 1] = [Self::AssignBeforeRevoke];

    /// Those of share groups (KIP-932).
    pub const SHARE_GROUPS: [Self; 2] = [Self::ForgetAcceptance, Self::ReleaseDropsRecord];

    /// Those that need full disks, damaged files and wrong clocks, in this order.
    pub const MACHINES: [Self; 3] = [Self::IgnoreFreeSpace, Self::CopyUnverified, Self::TrustWallClock];

    /// Looks a bug up by the name of its variant.
    pub fn named(name: &str) -> Result<Self, UnknownBug> {
        let all = [
            &Self::ALL[..],
            &Self::OBJECTS,
            &Self::CLUSTER,
            &Self::DISKS,
            &Self::TRANSACTIONS,
            &Self::CONSUMER_GROUPS,
            &Self::SHARE_GROUPS,
            &Self::MACHINES,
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

/// Plants a bug in this process.
#[cfg(feature = "planted")]
pub fn plant(bug: Bug) {
    PLANTED.store(bug as u8, std::sync::atomic::Ordering::Relaxed);
}

/// Whether the bug is there.
#[cfg(feature = "planted")]
pub fn planted(bug: Bug) -> bool {
    PLANTED.load(std::sync::atomic::Ordering::Relaxed) == bug as u8
}

/// Whether the bug is there.
#[cfg(not(feature = "planted"))]
pub const fn planted(_: Bug) -> bool {
    false
}

#[cfg(feature = "planted")]
static REPEATING: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);

/// Has calls between brokers that are tried until they are answered come again later, as if a network had kept them.
#[cfg(feature = "planted")]
pub fn repeat_calls() {
    REPEATING.store(true, std::sync::atomic::Ordering::Relaxed);
}

/// Whether calls come again later.
#[cfg(feature = "planted")]
pub fn repeats_calls() -> bool {
    REPEATING.load(std::sync::atomic::Ordering::Relaxed)
}

/// Whether calls come again later.
#[cfg(not(feature = "planted"))]
pub const fn repeats_calls() -> bool {
    false
}

#[cfg(feature = "planted")]
static COMBINING: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);

/// Has remote shards of any size combine their segments, a few at a time. A simulated shard is too small for it otherwise.
#[cfg(feature = "planted")]
pub fn combine_early() {
    COMBINING.store(true, std::sync::atomic::Ordering::Relaxed);
}

/// Whether small shards combine their segments.
#[cfg(feature = "planted")]
pub fn combines_early() -> bool {
    COMBINING.load(std::sync::atomic::Ordering::Relaxed)
}

/// Whether small shards combine their segments.
#[cfg(not(feature = "planted"))]
pub const fn combines_early() -> bool {
    false
}

#[cfg(feature = "planted")]
static LEVEL_USED: std::sync::atomic::AtomicI16 = std::sync::atomic::AtomicI16::new(FormatLevel::FIRST.0);

/// Notes for the simulator that bytes of this format level are encoded. Each encoder of a format above the first level calls it.
#[cfg(feature = "planted")]
pub fn use_format_level(level: FormatLevel) {
    LEVEL_USED.fetch_max(level.0, std::sync::atomic::Ordering::Relaxed);
}

/// Notes for the simulator that bytes of this format level are encoded. Each encoder of a format above the first level calls it.
#[cfg(not(feature = "planted"))]
pub const fn use_format_level(_: FormatLevel) {}

/// The highest format level that this process has encoded.
#[cfg(feature = "planted")]
pub fn format_level_used() -> FormatLevel {
    FormatLevel(LEVEL_USED.load(std::sync::atomic::Ordering::Relaxed))
}

/// The highest format level that this process has encoded; without the feature `planted`, nothing is noted.
#[cfg(not(feature = "planted"))]
pub const fn format_level_used() -> FormatLevel {
    FormatLevel::FIRST
}
