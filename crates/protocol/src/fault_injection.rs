//! Known bugs of the broker and the controller that tests can enable, to verify that the cluster simulation detects
//! them. The switch is in this crate because every other crate depends on it.
//!
//! Faults can be injected only in builds with debug assertions. In release builds they are always disabled.

#[cfg(debug_assertions)]
use std::cell::Cell;

/// Generates [`Fault`] and [`Fault::ALL`] from one list.
macro_rules! faults {
    ($($(#[$doc:meta])* $fault:ident,)*) => {
        /// A bug that can be enabled deliberately.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Fault {
            $($(#[$doc])* $fault,)*
        }

        impl Fault {
            /// All faults that can be injected.
            pub const ALL: &[Fault] = &[$(Fault::$fault),*];
        }
    };
}

faults! {
    /// A new leader ignores producer sequence numbers, so a batch that is retried after a leader change is stored
    /// twice.
    ProducersUnknownToNewLeader,
    /// The log of a deleted topic is opened as the log of a new topic with the same name.
    DeletedTopicLogReused,
    /// A controlled shutdown waits for a controller without a timeout.
    ShutdownWaitsForController,
    /// A node that is isolated from the cluster exits.
    IsolatedNodeExits,
    /// A leader recognizes a retry of only a producer's last batch.
    OnlyLastBatchRecognized,
    /// A batch that bypasses the journal, such as a large one, is acknowledged without an fsync.
    SegmentNotSynced,
    /// Records that are sent directly from a segment file are read from the start of the file.
    FileSliceMisplaced,
    /// A fetch session reads a partition again only if a request lists it.
    SessionIgnoresChanges,
    /// A replica considers corrupt records lost without requesting them from the other replicas.
    RepairSkipsReplicas,
    /// If the ISR is empty, the controller elects the first unfenced ELR member without comparing the replicas' logs.
    ElectionIgnoresLogs,
    /// A replica that knows that it lacks records does not report that, so it stays in the ISR and can lead.
    IncompleteReplicaLeads,
    /// The default `min.insync.replicas` is 1, so the last running replica acknowledges records that only it has.
    SoleReplicaAcknowledges,
    /// The time for which a partition was idle counts as the lag of its followers.
    IdleTimeCountsAsLag,
    /// The controller ignores reports that followers cannot connect to a leader.
    UnreachableLeaderStays,
    /// A replica removes expired tombstones although another replica has not compacted past them.
    TombstonesRemovedEarly,
    /// A follower keeps records that it replicated before the leader removed tombstones that the follower lacks.
    OutdatedStrayReused,
    /// A voter that may have lost metadata log entries votes and campaigns as usual.
    LossyVoterVotes,
    /// A replica whose files were lost or set aside does not count as incomplete, so it stays in the ISR and can lead.
    ReplicaLossUnnoticed,
    /// A replica that lost its first segments starts its log after them, and as the leader makes its followers adopt
    /// that log start offset.
    LocalLogStartTrusted,
    /// ListOffsets and DeleteRecords use the offsets of a former leader, or the outdated high watermark of a new one.
    LatestOffsetUnconfirmed,
    /// OffsetFetch responds from the local metadata, even if it lacks acknowledged commits.
    CommittedOffsetUnconfirmed,
    /// The disk space that is reserved for metadata is never released, so nothing can be deleted on a full disk.
    NoMetadataReserve,
    /// The voters are chosen without regard to racks, so one rack can have a majority of them.
    VotersIgnoreRacks,
    /// The controller replaces the replicas of a lost broker even if they fill the other brokers' disks.
    ReplacementIgnoresDiskSpace,
    /// Each node uses its own wall clock, even if the other nodes disagree with it.
    LocalClockTrusted,
    /// The controller raises the feature level although an offline node may run an earlier version.
    FeatureLevelRaisedEarly,
    /// A delayed EndTxn of transaction version 2 ends the producer's next transaction.
    LateEndTxnAccepted,
    /// The controller runs the transaction requests that a paused coordinator forwards when it resumes.
    StaleCoordinatorAccepted,
    /// A leader writes an unreported marker again, which can end the producer's next transaction.
    StaleMarkerAccepted,
    /// The last stable offset equals the high watermark, even if a transaction is open.
    StableOffsetPassesOpenTransaction,
    /// A Fetch response omits the aborted transactions that began in an earlier leader epoch.
    AbortedReadAfterLeaderChange,
    /// A replica that has lost a part of its journal counts as merely crashed, so it can be elected after a timeout.
    JournalLossUnnoticed,
    /// A start after a crash deletes the journal without restoring its batches.
    ReplaySkipped,
    /// The journal keeps the entries of truncated records and of deleted logs.
    RevocationSkipped,
    /// A commit of the journal omits its fsync, so records are acknowledged before they are durable.
    AcknowledgedBeforeSynced,
}

#[cfg(debug_assertions)]
thread_local! {
    /// The injected fault. It is thread-local because each simulation runs on its own thread.
    static INJECTED: Cell<Option<Fault>> = const { Cell::new(None) };
}

/// Injects a fault into all brokers that run on this thread, replacing the previous fault. `None` disables injection.
#[cfg(debug_assertions)]
pub fn inject(fault: Option<Fault>) {
    INJECTED.set(fault);
}

/// Returns whether `fault` is injected on this thread.
#[cfg(debug_assertions)]
pub fn is_injected(fault: Fault) -> bool {
    INJECTED.get() == Some(fault)
}

/// Returns `false`, because builds without debug assertions never inject faults.
#[cfg(not(debug_assertions))]
pub const fn is_injected(_: Fault) -> bool {
    false
}
