//! Defines the performance goals. Each goal is a bound on a benchmark's median result, either absolute or relative to a
//! baseline such as Apache Kafka.

use crate::plan::{
    CEILING_100B, CLOSED_1K, CLOSED_100B, CLUSTER_COMMITS_RAW, CLUSTER_CREATE, CLUSTER_CREATE_FORWARDED,
    CLUSTER_FAILOVER, CLUSTER_METADATA, CLUSTER_PRODUCE_1K, CLUSTER_PRODUCE_100B, CLUSTER_TRANSACTIONS, CLUSTER_USED,
    CLUSTER_WRITE_FAILOVER, COMMITS_RAW, CONSUME, CONSUME_1K, IDLE, IDLE_FAILOVER, LATENCY_ONE, LOADED_FAILOVER,
    MANY_CREATE, MANY_CREATE_FEW, MANY_METADATA, METADATA, PING_PONG, PRODUCE, PRODUCE_1K, PRODUCE_100B,
    PRODUCE_100B_6P_IDEMPOTENT, PRODUCE_100B_IDEMPOTENT, START_CLEAN, START_EMPTY, START_KILLED, START_TOPICS,
    SYNC_RATE, TRANSACTIONS, WAITING_FETCH_FEW, WAITING_FETCH_MANY, WINDOW_1K,
};
use crate::results::{Metric, Results, Row};
use crate::subject::Subject;

/// The baseline of a performance goal: Chronik's result is divided by it, and the ratio is compared with the goal's
/// bound.
#[derive(Clone, Copy, Debug)]
enum Baseline {
    /// The baseline is the same benchmark and metric, measured on another broker.
    Peer(Subject),
    /// Chronik's result is compared with one specific result, identified by the system measured (a broker or the
    /// hardware), the benchmark and the metric.
    Fixed(Subject, Row, Metric),
    /// Chronik's result is compared with its own result in another benchmark, under the same configuration.
    SameSubject(Row, Metric),
    /// The performance goal's limit applies directly to the measured result, not to its ratio to a baseline.
    Absolute,
}

#[derive(Clone, Copy, Debug)]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// A performance goal. It applies to every Chronik configuration unless `only` selects one.
#[derive(Clone, Copy, Debug)]
pub struct Goal {
    pub row: Row,
    pub metric: Metric,
    baseline: Baseline,
    bound: Bound,
    only: Option<Subject>,
}

/// The evaluation of a goal for one configuration: the ratio or absolute value, and whether it is within the bound.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct GoalResult {
    pub value: f64,
    pub passed: bool,
}

impl Goal {
    const fn new(row: Row, metric: Metric, baseline: Baseline, bound: Bound) -> Self {
        Self { row, metric, baseline, bound, only: None }
    }

    const fn only(self, subject: Subject) -> Self {
        Self { only: Some(subject), ..self }
    }

    /// Returns the benchmark name and metric heading.
    pub fn label(&self) -> String {
        format!("{}: {}", self.row, self.metric.heading())
    }

    /// Formats this performance goal as a ratio to the result that it is compared with. For example, `≥ 1.5x tansu`
    /// means at least 1.5 times the result of the Tansu broker.
    pub fn bound(&self) -> String {
        let (sign, limit) = match self.bound {
            Bound::AtLeast(limit) => ("≥", limit),
            Bound::AtMost(limit) => ("≤", limit),
        };
        match self.baseline {
            Baseline::Peer(peer) => format!("{sign} {limit}x {peer}"),
            Baseline::Fixed(subject, row, _) => format!("{sign} {limit}x {subject}, {row}"),
            Baseline::SameSubject(row, _) => format!("{sign} {limit}x same configuration, {row}"),
            Baseline::Absolute => format!("{sign} {limit}"),
        }
    }

    /// Evaluates the goal for `subject`. Returns `None` if a required result is missing or the goal does not apply to
    /// `subject`.
    pub fn evaluate(&self, results: &Results, subject: Subject) -> Option<GoalResult> {
        if self.only.is_some_and(|only| only != subject) {
            return None;
        }
        let median = results.median(self.row, subject, self.metric)?;
        let value = match self.baseline {
            Baseline::Peer(peer) => median / results.median(self.row, peer, self.metric)?,
            Baseline::Fixed(baseline_subject, row, metric) => median / results.median(row, baseline_subject, metric)?,
            Baseline::SameSubject(row, metric) => median / results.median(row, subject, metric)?,
            Baseline::Absolute => median,
        };
        let passed = match self.bound {
            Bound::AtLeast(limit) => value >= limit,
            Bound::AtMost(limit) => value <= limit,
        };
        Some(GoalResult { value, passed })
    }
}

/// Returns all performance goals.
pub fn goals() -> Vec<Goal> {
    let mut goals = against_tansu();
    goals.extend(against_kafka());
    goals.extend(replicated());
    goals.extend(transactions());
    goals.extend(independent_of_other_brokers());
    goals
}

fn against_tansu() -> Vec<Goal> {
    let tansu = Baseline::Peer(Subject::Tansu);
    let at_least = |row, metric, limit| Goal::new(row, metric, tansu, Bound::AtLeast(limit));
    let at_most = |row, metric, limit| Goal::new(row, metric, tansu, Bound::AtMost(limit));
    vec![
        at_least(PRODUCE_100B, Metric::Rate, 1.0),
        at_least(PRODUCE_100B_IDEMPOTENT, Metric::Rate, 1.1),
        at_least(PRODUCE_100B_6P_IDEMPOTENT, Metric::Rate, 1.1),
        at_least(PRODUCE_1K, Metric::Rate, 1.5),
        at_most(PRODUCE_1K, Metric::BrokerCpu, 0.35),
        at_most(PRODUCE_100B, Metric::BrokerCpu, 0.5),
        at_least(CONSUME_1K, Metric::Rate, 1.8),
        at_most(CONSUME_1K, Metric::BrokerCpu, 0.4),
        at_most(LATENCY_ONE, Metric::E2eP50, 0.02),
        at_most(LATENCY_ONE, Metric::E2eP99, 0.03),
        at_most(LATENCY_ONE, Metric::P99, 0.05),
        at_most(LATENCY_ONE, Metric::BrokerSeconds, 0.15),
        at_least(CLOSED_100B, Metric::Rate, 2.0),
        at_most(CLOSED_100B, Metric::P99, 0.5),
        at_most(METADATA, Metric::P50, 0.4),
        at_most(METADATA, Metric::P99, 0.4),
        at_most(METADATA, Metric::RssPerTopic, 0.7),
        at_most(START_EMPTY, Metric::Rss, 1.5),
        at_most(START_EMPTY, Metric::FirstAck, 1.0),
    ]
}

/// Returns the goals relative to Apache Kafka: at least 1.2x the throughput, at most 0.3x the CPU time per message, and
/// at most 0.1x the memory.
fn against_kafka() -> Vec<Goal> {
    let kafka = Baseline::Peer(Subject::Kafka);
    let rows = PRODUCE.iter().map(|row| row.name).chain(CONSUME);
    let mut goals: Vec<Goal> = rows
        .flat_map(|row| {
            [
                Goal::new(row, Metric::Rate, kafka, Bound::AtLeast(1.2)),
                Goal::new(row, Metric::BrokerCpu, kafka, Bound::AtMost(0.3)),
            ]
        })
        .collect();
    for row in [IDLE, START_EMPTY] {
        goals.push(Goal::new(row, Metric::Rss, kafka, Bound::AtMost(0.1)));
    }
    goals
}

/// Returns the goals for replication factor 3, relative to Apache Kafka without fsync: at least the same throughput if
/// Chronik fsyncs, and 1.3x if it does not.
fn replicated() -> Vec<Goal> {
    let kafka = Baseline::Peer(Subject::Kafka);
    let goals_for = |row| {
        [
            Goal::new(row, Metric::Rate, kafka, Bound::AtLeast(1.0)).only(Subject::ChronikSync),
            Goal::new(row, Metric::Rate, kafka, Bound::AtLeast(1.3)).only(Subject::ChronikAsync),
            Goal::new(row, Metric::BrokerCpu, kafka, Bound::AtMost(0.5)),
        ]
    };
    let mut goals: Vec<Goal> = [CLUSTER_PRODUCE_100B, CLUSTER_PRODUCE_1K].into_iter().flat_map(goals_for).collect();
    goals.push(Goal::new(CLUSTER_USED, Metric::Rss, kafka, Bound::AtMost(0.1)));
    goals
}

/// Returns the goals for transactions. If Chronik fsyncs, it commits at least twice as many as Apache Kafka without
/// fsync, with a lower p99. The load must not change the failover times, with a margin for random election timeouts.
fn transactions() -> Vec<Goal> {
    let kafka = Baseline::Peer(Subject::Kafka);
    let mut goals = Vec::new();
    for row in TRANSACTIONS.iter().chain(&CLUSTER_TRANSACTIONS) {
        goals.push(Goal::new(row.name, Metric::Rate, kafka, Bound::AtLeast(2.0)).only(Subject::ChronikSync));
        goals.push(Goal::new(row.name, Metric::P99, kafka, Bound::AtMost(1.0)).only(Subject::ChronikSync));
    }
    for (loaded, idle) in [(LOADED_FAILOVER.create, IDLE_FAILOVER.create), (LOADED_FAILOVER.write, IDLE_FAILOVER.write)]
    {
        let without_load = Baseline::SameSubject(idle, Metric::Failover);
        goals.push(Goal::new(loaded, Metric::Failover, without_load, Bound::AtMost(1.2)));
    }
    goals
}

fn independent_of_other_brokers() -> Vec<Goal> {
    let ceiling = Baseline::Fixed(Subject::Machine, CEILING_100B, Metric::Rate);
    let unsynced = Baseline::Fixed(Subject::ChronikAsync, WINDOW_1K, Metric::Rate);
    let disk = Baseline::Fixed(Subject::Machine, SYNC_RATE, Metric::Rate);
    let loopback = Baseline::Fixed(Subject::Machine, PING_PONG, Metric::P50);
    vec![
        Goal::new(PRODUCE_100B, Metric::Rate, ceiling, Bound::AtLeast(0.6)),
        Goal::new(WINDOW_1K, Metric::Rate, unsynced, Bound::AtLeast(0.5)).only(Subject::ChronikSync),
        Goal::new(CLOSED_1K, Metric::Rate, disk, Bound::AtLeast(0.6)).only(Subject::ChronikSync),
        Goal::new(CLOSED_100B, Metric::P50, loopback, Bound::AtMost(8.0)),
        // The time until the first record is consumed has a fixed limit instead of a comparison with another broker.
        // The reason is that, once the partition leaders are known, most of this time is the client's connection setup,
        // whichever broker is tested.
        Goal::new(CONSUME_1K, Metric::FirstMessage, Baseline::Absolute, Bound::AtMost(28.0)),
        Goal::new(MANY_CREATE, Metric::Rate, Baseline::SameSubject(MANY_CREATE_FEW, Metric::Rate), Bound::AtLeast(0.8)),
        Goal::new(MANY_METADATA, Metric::P99, Baseline::Absolute, Bound::AtMost(10.0)),
        Goal::new(COMMITS_RAW, Metric::Rate, Baseline::Absolute, Bound::AtLeast(10_000.0)),
        Goal::new(COMMITS_RAW, Metric::P99, Baseline::Absolute, Bound::AtMost(10.0)),
        Goal::new(
            WAITING_FETCH_MANY,
            Metric::BrokerCpu,
            Baseline::SameSubject(WAITING_FETCH_FEW, Metric::BrokerCpu),
            Bound::AtMost(1.5),
        ),
        Goal::new(START_EMPTY, Metric::FirstAck, Baseline::Absolute, Bound::AtMost(100.0)),
        Goal::new(
            START_TOPICS,
            Metric::FirstAck,
            Baseline::SameSubject(START_EMPTY, Metric::FirstAck),
            Bound::AtMost(1.5),
        ),
        Goal::new(START_CLEAN, Metric::Ready, Baseline::Absolute, Bound::AtMost(2000.0)),
        Goal::new(START_KILLED, Metric::Ready, Baseline::Absolute, Bound::AtMost(2000.0)),
        Goal::new(CLUSTER_CREATE, Metric::P99, Baseline::Absolute, Bound::AtMost(20.0)),
        Goal::new(CLUSTER_CREATE_FORWARDED, Metric::P99, Baseline::Absolute, Bound::AtMost(20.0)),
        Goal::new(CLUSTER_COMMITS_RAW, Metric::Rate, Baseline::Absolute, Bound::AtLeast(10_000.0)),
        Goal::new(CLUSTER_METADATA, Metric::P99, Baseline::Absolute, Bound::AtMost(10.0)),
        Goal::new(CLUSTER_FAILOVER, Metric::Failover, Baseline::Absolute, Bound::AtMost(1500.0)),
        Goal::new(CLUSTER_WRITE_FAILOVER, Metric::Failover, Baseline::Absolute, Bound::AtMost(2000.0)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results_with(chronik: f64, tansu: f64) -> Results {
        let mut results = Results::default();
        results.add(PRODUCE_1K, Subject::ChronikSync, Metric::Rate, chronik);
        results.add(PRODUCE_1K, Subject::Tansu, Metric::Rate, tansu);
        results
    }

    #[test]
    fn ratio_at_bound_passes_and_below_bound_fails() {
        let goal = Goal::new(PRODUCE_1K, Metric::Rate, Baseline::Peer(Subject::Tansu), Bound::AtLeast(1.5));
        let result = goal.evaluate(&results_with(150.0, 100.0), Subject::ChronikSync);
        assert_eq!(result, Some(GoalResult { value: 1.5, passed: true }));
        let missed = goal.evaluate(&results_with(149.0, 100.0), Subject::ChronikSync).expect("both results exist");
        assert!(!missed.passed);
        assert_eq!(goal.bound(), "≥ 1.5x tansu");
    }

    #[test]
    fn goal_with_missing_result_is_not_evaluated() {
        let goal = Goal::new(PRODUCE_1K, Metric::Rate, Baseline::Peer(Subject::Kafka), Bound::AtLeast(1.2));
        assert_eq!(goal.evaluate(&results_with(1.0, 1.0), Subject::ChronikSync), None);
        assert_eq!(goal.evaluate(&results_with(1.0, 1.0), Subject::ChronikAsync), None);
    }

    #[test]
    fn goal_for_one_configuration_skips_the_other() {
        let goal = Goal::new(PRODUCE_1K, Metric::Rate, Baseline::Absolute, Bound::AtMost(2.0));
        assert!(goal.evaluate(&results_with(1.0, 1.0), Subject::ChronikSync).is_some());
        assert_eq!(goal.only(Subject::ChronikAsync).evaluate(&results_with(1.0, 1.0), Subject::ChronikSync), None);
    }
}
