//! Checks that the random simulation finds each deliberately injected bug.

use chronik_protocol::fault_injection::{Fault, inject};
use chronik_sim::plan::{Drill, FaultKind, Finale, Plan, Workload};

use crate::seeds::env_number;

/// The number of suitable seeds within which each injected fault must be detected.
const MAX_SEEDS: u64 = 2_000;

/// Returns whether a plan has the faults and workloads without which it cannot reveal `fault`, and the start of the
/// violations that count as revealing it. Other plans are skipped to save time.
fn requirements(fault: Fault, plan: &Plan) -> (bool, &'static [&'static str]) {
    let has = |workload| plan.workloads.contains(&workload);
    let corrupts = plan.kinds.contains(&FaultKind::CorruptFiles);
    // The searches that need many seeds skip the expensive plans.
    let is_cheap = plan.nodes == 3 && plan.old_nodes.is_empty() && plan.workloads.len() <= 3;
    let is_small = is_cheap && !plan.has_default_settings;
    // A paused or isolated broker must lose its roles well before the faults end.
    let fences_early =
        plan.settings.contains(&("broker.session.timeout.ms", "2000".into())) && plan.duration_ms > 10_000;
    match fault {
        // With default settings, compaction and retention run too rarely.
        Fault::TombstonesRemovedEarly | Fault::OutdatedStrayReused | Fault::LocalClockTrusted
            if plan.has_default_settings =>
        {
            (false, &[])
        }
        Fault::ProducersUnknownToNewLeader => (plan.nodes > 1, &["D5"]),
        Fault::AcknowledgedBeforeSynced => (plan.nodes == 1, &["D"]),
        Fault::DeletedTopicLogReused => (has(Workload::RecreatedTopic), &["D"]),
        Fault::ShutdownWaitsForController => (plan.finale == Some(Finale::MovedCluster), &["L5"]),
        Fault::IsolatedNodeExits => (plan.nodes > 2 && plan.kinds.contains(&FaultKind::BrokenLinks), &["L6"]),
        Fault::OnlyLastBatchRecognized => (has(Workload::Pipelining), &["D4"]),
        Fault::SegmentNotSynced => {
            (plan.nodes == 1 && has(Workload::LargeBatches) && plan.kinds.contains(&FaultKind::PowerLoss), &["D"])
        }
        Fault::FileSliceMisplaced => (plan.nodes == 1 && has(Workload::LargeBatches), &["D11"]),
        Fault::SessionIgnoresChanges => (plan.nodes == 1, &["D16"]),
        Fault::RepairSkipsReplicas => (plan.nodes > 1 && plan.kinds.contains(&FaultKind::CorruptReplicas), &["D17"]),
        Fault::ElectionIgnoresLogs => (corrupts, &["D"]),
        Fault::IncompleteReplicaLeads => (plan.finale == Some(Finale::LostDirectories), &["D"]),
        Fault::ReplicaLossUnnoticed | Fault::LocalLogStartTrusted => (corrupts, &["D"]),
        Fault::SoleReplicaAcknowledges => {
            (plan.has_default_settings && plan.drill == Some(Drill::LastReplicaLost), &["R4"])
        }
        Fault::IdleTimeCountsAsLag => (plan.drill == Some(Drill::Idle), &["R1"]),
        Fault::UnreachableLeaderStays => (matches!(plan.drill, Some(Drill::UnreachableLeader(_))), &["R3"]),
        Fault::LatestOffsetUnconfirmed => (plan.nodes > 1 && has(Workload::ListOffsets), &["D13"]),
        Fault::CommittedOffsetUnconfirmed => (
            is_small && fences_early && has(Workload::Commits) && plan.kinds.contains(&FaultKind::BrokenLinks),
            &["G1"],
        ),
        Fault::JournalLossUnnoticed => (plan.finale == Some(Finale::LateIntactReplica), &["D"]),
        Fault::ReplaySkipped => (plan.nodes == 1 && plan.kinds.contains(&FaultKind::PowerLoss), &["D"]),
        Fault::RevocationSkipped => (plan.nodes == 1 && has(Workload::RecreatedTopic), &["D"]),
        Fault::NoMetadataReserve => (plan.finale == Some(Finale::AllDisksFull), &["L3"]),
        Fault::VotersIgnoreRacks => (plan.drill == Some(Drill::RackLost), &["A1"]),
        Fault::ReplacementIgnoresDiskSpace => (matches!(plan.drill, Some(Drill::NodeLost { .. })), &["A2"]),
        Fault::LocalClockTrusted => (plan.nodes > 2 && plan.kinds.contains(&FaultKind::WrongClock), &["D", "G1"]),
        Fault::LateEndTxnAccepted | Fault::StaleMarkerAccepted => (has(Workload::Transactions), &["T"]),
        Fault::StaleCoordinatorAccepted => {
            (is_cheap && plan.has_default_settings && plan.pauses_coordinators && plan.kinds.len() <= 5, &["T"])
        }
        Fault::StableOffsetPassesOpenTransaction => (has(Workload::Transactions), &["T1", "T2"]),
        Fault::AbortedReadAfterLeaderChange => (plan.nodes > 1 && has(Workload::Transactions), &["T1", "T2"]),
        Fault::LossyVoterVotes => {
            (is_small && plan.kinds.contains(&FaultKind::Restore) && plan.outvotes_intact_node(), &["M", "G1"])
        }
        Fault::TombstonesRemovedEarly => (plan.nodes > 1 && has(Workload::Compaction), &["D14"]),
        Fault::FeatureLevelRaisedEarly => (plan.nodes > 1 && !plan.old_nodes.is_empty(), &["M14"]),
        Fault::OutdatedStrayReused => {
            (plan.nodes > 1 && has(Workload::Compaction) && has(Workload::Reassignments), &["D14"])
        }
    }
}

/// Stops at the first seed that detects a bug. If `CHRONIK_INJECTED_FAULT_SEEDS` is set to N, it instead tries N / 10
/// suitable seeds per bug and prints how many detect it. `CHRONIK_INJECTED_FAULT` selects bugs by name, separated by
/// commas.
#[test]
#[ignore = "slow; run by `cargo xtask test --full`"]
fn each_injected_fault_is_detected() {
    let requested = env_number("CHRONIK_INJECTED_FAULT_SEEDS").map(|runs| (runs / 10).max(1));
    let search = move |fault| {
        inject(Some(fault));
        // No fault needs tiny segments, whose frequent flushes can hide a missing one.
        let plans = (0..).map(|seed| Plan { has_tiny_segments: false, ..Plan::new(seed) });
        let plans = plans.filter(|plan| requirements(fault, plan).0);
        let (mut tried, mut detections) = (0, Vec::new());
        for plan in plans.take(requested.unwrap_or(MAX_SEEDS) as usize) {
            tried += 1;
            let is_expected =
                |violation: &String| requirements(fault, &plan).1.iter().any(|id| violation.starts_with(id));
            detections
                .extend(chronik_sim::run(&plan).violations.into_iter().find(is_expected).map(|text| (plan.seed, text)));
            if requested.is_none() && !detections.is_empty() {
                break;
            }
        }
        println!("{fault:?}: detected in {} of {tried} seeds, first in {:?}", detections.len(), detections.first());
        detections.is_empty().then_some(fault)
    };
    let names = std::env::var("CHRONIK_INJECTED_FAULT").ok();
    let is_selected =
        |fault: &&Fault| names.as_ref().is_none_or(|names| names.split(',').any(|name| name == format!("{fault:?}")));
    let selected = Fault::ALL.iter().filter(is_selected);
    let searches: Vec<_> = selected.map(|&fault| std::thread::spawn(move || search(fault))).collect();
    assert!(!searches.is_empty(), "CHRONIK_INJECTED_FAULT names no fault");
    let missed: Vec<_> = searches.into_iter().filter_map(|search| search.join().expect("a search panicked")).collect();
    assert_eq!(missed, []);
}
