//! Defines the performance goals. Each goal is a bound on a benchmark's median result, either absolute or relative to a
//! baseline such as Apache Kafka.

use crate::cluster::NODES;
use crate::disk::OPERATIONS_PER_SECOND;
use crate::plan::{
    BackgroundTask, CLOSED_1K, CLOSED_100B, CLUSTER_COMMITS_RAW, CLUSTER_CREATE, CLUSTER_CREATE_FORWARDED,
    CLUSTER_FAILOVER, CLUSTER_METADATA, CLUSTER_TRANSACTIONS, CLUSTER_USED, CLUSTER_WRITE_FAILOVER, COMMITS_RAW,
    FOOTPRINT_EMPTY, FOOTPRINT_KILLED, FOOTPRINT_STOPPED, FOOTPRINT_WRITTEN, IDLE_FAILOVER, LARGE_BATCHES, LATENCY,
    LOADED_FAILOVER, MANY_CREATE, MANY_CREATE_FEW, MANY_METADATA, NODE_COUNTS, PING_PONG, SLOW_DISK, START_CLEAN,
    START_EMPTY, START_KILLED, START_TOPICS, SYNC_RATE, Section, SustainedRow, TLS_FETCH, TRANSACTIONS,
    WAITING_FETCH_FEW, WAITING_FETCH_MANY, WIDE_CONSUMER, WINDOW_1K, on_nodes,
};
use crate::results::{Metric, Results, Row};
use crate::subject::Subject;

const KAFKA: Baseline = Baseline::Peer(Subject::Kafka);
const ASYNC: Baseline = Baseline::Peer(Subject::ChronikAsync);
const PREVIOUS: Baseline = Baseline::Peer(Subject::ChronikPrevious);

/// The baseline of a performance goal: Chronik's result is divided by it, and the ratio is compared with the goal's
/// bound.
#[derive(Clone, Copy, Debug)]
enum Baseline {
    /// The baseline is the same benchmark and metric, measured on another broker or configuration.
    Peer(Subject),
    /// The baseline is a benchmark and a metric of the hardware.
    Machine(Row, Metric),
    /// The value is the latency that Chronik's syncs add to that of `flush.mode=async`, in multiples of the disk's
    /// median sync time.
    SyncsAboveAsync,
    /// Chronik's result is compared with its own result in another benchmark, under the same configuration.
    SameSubject(Row),
    /// The performance goal's limit applies directly to the measured result, not to its ratio to a baseline.
    Absolute,
}

#[derive(Clone, Copy, Debug)]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// A performance goal for one Chronik configuration.
#[derive(Clone, Debug)]
pub struct Goal {
    pub row: String,
    pub subject: Subject,
    pub metric: Metric,
    baseline: Baseline,
    bound: Bound,
}

/// The evaluation of a goal for one configuration: the ratio or absolute value, and whether it is within the bound.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct GoalResult {
    pub value: f64,
    pub passed: bool,
}

impl Goal {
    /// Creates a goal for Chronik's default configuration.
    fn new(row: &str, metric: Metric, baseline: Baseline, bound: Bound) -> Self {
        Self { row: row.to_owned(), subject: Subject::ChronikSync, metric, baseline, bound }
    }

    /// Formats the bound and its baseline. For example, `≥ 1.2x kafka` means at least 1.2 times Apache Kafka's result.
    pub fn bound(&self) -> String {
        let (sign, limit) = match self.bound {
            Bound::AtLeast(limit) => ("≥", limit),
            Bound::AtMost(limit) => ("≤", limit),
        };
        match self.baseline {
            Baseline::Peer(peer) => format!("{sign} {limit}x {peer}"),
            Baseline::Machine(row, _) => format!("{sign} {limit}x {}, {row}", Subject::Machine),
            Baseline::SyncsAboveAsync => format!("{sign} {limit} disk syncs above {}", Subject::ChronikAsync),
            Baseline::SameSubject(row) => format!("{sign} {limit}x same configuration, {row}"),
            Baseline::Absolute => format!("{sign} {limit}"),
        }
    }

    /// Evaluates the goal. Returns `None` if a required result is missing.
    pub fn evaluate(&self, results: &Results) -> Option<GoalResult> {
        let median_of = |subject| results.median(&self.row, subject, self.metric);
        let median = median_of(self.subject)?;
        let value = match self.baseline {
            Baseline::Peer(peer) => median / median_of(peer)?,
            Baseline::Machine(row, metric) => median / results.median(row, Subject::Machine, metric)?,
            Baseline::SyncsAboveAsync => {
                (median - median_of(Subject::ChronikAsync)?)
                    / results.median(SYNC_RATE, Subject::Machine, Metric::P50)?
            }
            Baseline::SameSubject(row) => median / results.median(row, self.subject, self.metric)?,
            Baseline::Absolute => median,
        };
        let passed = match self.bound {
            Bound::AtLeast(limit) => value >= limit,
            Bound::AtMost(limit) => value <= limit,
        };
        Some(GoalResult { value, passed })
    }
}

/// Returns the performance goals of `section`.
pub fn goals(section: Section) -> Vec<Goal> {
    use Baseline::{Absolute, Machine, SameSubject, SyncsAboveAsync};
    use Bound::{AtLeast, AtMost};
    use Metric::{BrokerCpu, BrokerCpuPerGb, BrokerLoad, Failover, FirstAck, P50, P99, Rate, Ready, Rss};
    match section {
        Section::Latency => vec![Goal::new(&on_nodes(NODES, LATENCY), P50, SyncsAboveAsync, AtMost(2.0))],
        Section::SlowDisk => {
            NODE_COUNTS.map(|nodes| Goal::new(&on_nodes(nodes, SLOW_DISK), P99, Absolute, AtMost(15.0))).into()
        }
        Section::WideConsumer => {
            [BrokerLoad, Metric::E2eP99].map(|metric| Goal::new(WIDE_CONSUMER, metric, KAFKA, AtMost(1.0))).into()
        }
        Section::Tls => vec![Goal::new(TLS_FETCH, BrokerCpuPerGb, PREVIOUS, AtMost(0.5))],
        Section::Footprint => vec![
            not_worse(FOOTPRINT_EMPTY, Ready),
            not_worse(FOOTPRINT_STOPPED, FirstAck),
            not_worse(FOOTPRINT_KILLED, FirstAck),
            not_worse(FOOTPRINT_EMPTY, Rss),
            not_worse(FOOTPRINT_WRITTEN, Rss),
            not_worse(FOOTPRINT_WRITTEN, Metric::Disk),
            not_worse(FOOTPRINT_STOPPED, Metric::Disk),
            not_worse(LARGE_BATCHES, Rate),
        ],
        Section::Window => {
            let mut goals = in_both_modes([Goal::new(CLOSED_100B, P50, Machine(PING_PONG, P50), AtMost(8.0))]);
            goals.push(Goal::new(WINDOW_1K, Rate, ASYNC, AtLeast(0.5)));
            goals.push(Goal::new(CLOSED_1K, Rate, Machine(SYNC_RATE, Rate), AtLeast(0.6)));
            goals
        }
        Section::Commits => in_both_modes([
            Goal::new(COMMITS_RAW, Rate, Absolute, AtLeast(10_000.0)),
            Goal::new(COMMITS_RAW, P99, Absolute, AtMost(10.0)),
        ]),
        Section::Fetches => {
            in_both_modes([Goal::new(WAITING_FETCH_MANY, BrokerCpu, SameSubject(WAITING_FETCH_FEW), AtMost(1.5))])
        }
        Section::Start => in_both_modes([
            Goal::new(START_EMPTY, Rss, KAFKA, AtMost(0.1)),
            Goal::new(START_EMPTY, FirstAck, Absolute, AtMost(100.0)),
            Goal::new(START_TOPICS, FirstAck, SameSubject(START_EMPTY), AtMost(1.5)),
        ]),
        Section::Partitions => {
            in_both_modes([START_CLEAN, START_KILLED].map(|row| Goal::new(row, Ready, Absolute, AtMost(2000.0))))
        }
        Section::Many => in_both_modes([
            Goal::new(MANY_CREATE, Rate, SameSubject(MANY_CREATE_FEW), AtLeast(0.8)),
            Goal::new(MANY_METADATA, P99, Absolute, AtMost(10.0)),
        ]),
        Section::Cluster => in_both_modes([
            Goal::new(CLUSTER_USED, Rss, KAFKA, AtMost(0.1)),
            Goal::new(CLUSTER_CREATE, P99, Absolute, AtMost(20.0)),
            Goal::new(CLUSTER_CREATE_FORWARDED, P99, Absolute, AtMost(20.0)),
            Goal::new(CLUSTER_COMMITS_RAW, Rate, Absolute, AtLeast(10_000.0)),
            Goal::new(CLUSTER_METADATA, P99, Absolute, AtMost(10.0)),
            Goal::new(CLUSTER_FAILOVER, Failover, Absolute, AtMost(1500.0)),
            Goal::new(CLUSTER_WRITE_FAILOVER, Failover, Absolute, AtMost(2000.0)),
        ]),
        Section::Transactions => transactions(),
        Section::Sustained => sustained(section, 1),
        Section::SustainedCluster => sustained(section, NODES),
        Section::Background => SustainedRow::of(section).into_iter().flat_map(background).collect(),
        Section::PowerLoss => {
            let restart = |row: SustainedRow| Goal::new(&row.name(), FirstAck, Absolute, AtMost(10_000.0));
            SustainedRow::of(section).into_iter().map(restart).collect()
        }
        Section::Clients | Section::Scale | Section::Limits | Section::Topics | Section::OfferedLoad => Vec::new(),
    }
}

/// Returns the goals for sustained load, which are the same on one node and on three. A saturated disk must not change
/// an ISR, a leader or the controller.
fn sustained(section: Section, nodes: u8) -> Vec<Goal> {
    use Baseline::Absolute;
    use Bound::{AtLeast, AtMost};
    let bounds = [
        (SustainedRow::FULL_SPEED, Metric::Megabytes, KAFKA, AtLeast(0.9)),
        (SustainedRow::FULL_SPEED, Metric::WriteAmplification, Absolute, AtMost(1.15)),
        (SustainedRow::PACED, Metric::P99, Absolute, AtMost(100.0)),
        (SustainedRow::KEYED_PACED, Metric::P50, KAFKA, AtMost(1.0)),
        (SustainedRow::KEYED_PACED, Metric::P99, KAFKA, AtMost(1.0)),
        (SustainedRow::KEYED_PACED, Metric::DeviceWrites, Absolute, AtMost(f64::from(OPERATIONS_PER_SECOND / 2))),
        (SustainedRow::UNLIMITED, Metric::Megabytes, KAFKA, AtLeast(1.0)),
        (SustainedRow::UNLIMITED, Metric::BrokerCpuPerGb, KAFKA, AtMost(0.5)),
    ];
    let mut goals = Vec::new();
    for (row, metric, baseline, bound) in bounds {
        goals.push(Goal::new(&SustainedRow { nodes, ..row }.name(), metric, baseline, bound));
    }
    for row in SustainedRow::of(section).into_iter().filter(|row| row.nodes > 1) {
        let metrics = [Metric::IsrChanges, Metric::LeaderChanges, Metric::ControllerElections];
        goals.extend(metrics.map(|metric| Goal::new(&row.name(), metric, Absolute, AtMost(0.0))));
    }
    goals
}

/// Returns the goals for the work that competes with the producers of `row`.
fn background(row: SustainedRow) -> Vec<Goal> {
    if row.task == Some(BackgroundTask::Commits) {
        return vec![Goal::new(&row.name(), Metric::Rate, Baseline::Absolute, Bound::AtLeast(10_000.0))];
    }
    vec![
        Goal::new(&row.name(), Metric::P99, KAFKA, Bound::AtMost(1.0)),
        Goal::new(&row.name(), Metric::BackgroundMegabytes, KAFKA, Bound::AtLeast(1.0)),
    ]
}

/// Returns the goals for transactions. If Chronik fsyncs, it commits at least twice as many as Apache Kafka without
/// fsync, with a lower p99. The load must not change the failover times, with a margin for random election timeouts.
fn transactions() -> Vec<Goal> {
    let mut goals = Vec::new();
    for row in TRANSACTIONS.iter().chain(&CLUSTER_TRANSACTIONS) {
        goals.push(Goal::new(row.name, Metric::Rate, KAFKA, Bound::AtLeast(2.0)));
        goals.push(Goal::new(row.name, Metric::P99, KAFKA, Bound::AtMost(1.0)));
    }
    for (loaded, idle) in [(LOADED_FAILOVER.create, IDLE_FAILOVER.create), (LOADED_FAILOVER.write, IDLE_FAILOVER.write)]
    {
        goals.extend(in_both_modes([Goal::new(
            loaded,
            Metric::Failover,
            Baseline::SameSubject(idle),
            Bound::AtMost(1.2),
        )]));
    }
    goals
}

/// Returns the goal that a result is not worse than that of the previous build. The margin for noise is 5% for memory
/// and disk space, and 10% for everything that depends on time.
fn not_worse(row: &str, metric: Metric) -> Goal {
    let bound = match metric {
        Metric::Rate => Bound::AtLeast(0.9),
        Metric::Rss | Metric::Disk => Bound::AtMost(1.05),
        _ => Bound::AtMost(1.1),
    };
    Goal::new(row, metric, PREVIOUS, bound)
}

/// Returns each goal for Chronik's default configuration and for `flush.mode=async`.
fn in_both_modes(goals: impl IntoIterator<Item = Goal>) -> Vec<Goal> {
    goals.into_iter().flat_map(|goal| Subject::CHRONIK.map(|subject| Goal { subject, ..goal.clone() })).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results_with(chronik: f64, kafka: f64) -> Results {
        let mut results = Results::default();
        results.add("row", Subject::ChronikSync, Metric::Rate, chronik);
        results.add("row", Subject::Kafka, Metric::Rate, kafka);
        results
    }

    #[test]
    fn ratio_at_bound_passes_and_below_bound_fails() {
        let goal = Goal::new("row", Metric::Rate, KAFKA, Bound::AtLeast(1.5));
        assert_eq!(goal.evaluate(&results_with(150.0, 100.0)), Some(GoalResult { value: 1.5, passed: true }));
        assert!(!goal.evaluate(&results_with(149.0, 100.0)).expect("both results exist").passed);
        assert_eq!(goal.bound(), "≥ 1.5x kafka");
    }

    #[test]
    fn goal_with_missing_result_is_not_evaluated() {
        assert_eq!(not_worse("row", Metric::Rate).evaluate(&results_with(1.0, 1.0)), None);
    }

    #[test]
    fn added_latency_is_counted_in_disk_syncs() {
        let (goal, mut results) = (&goals(Section::Latency)[0], Results::default());
        results.add(&goal.row, Subject::ChronikSync, Metric::P50, 1.25);
        results.add(&goal.row, Subject::ChronikAsync, Metric::P50, 0.5);
        results.add(SYNC_RATE, Subject::Machine, Metric::P50, 0.25);
        assert_eq!(goal.evaluate(&results), Some(GoalResult { value: 3.0, passed: false }));
    }
}
