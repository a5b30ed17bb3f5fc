//! Adds up the lag that partition leaders report, and explains it from its history.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use axum::Json;
use axum::extract::Path;
use chronik_broker::{Lag, LagAmount, LagSample, ReportQuery};
use chronik_metadata::Topic;
use chronik_metadata::image::Group;
use chronik_protocol::types::{BrokerId, TopicId};
use chronik_security::acl::{Operation, ResourceType};
use serde::Serialize;
use utoipa::ToSchema;

use crate::context::{Context, View};
use crate::error::{Error, Result};
use crate::reports::Reports;

/// The lag in seconds up to which a group counts as keeping up. Consumers commit every 5 seconds by default.
const KEEPING_UP_SECONDS: f32 = 10.0;
/// The period over which the rates of a diagnosis are measured, in milliseconds.
const TREND_MS: i64 = 60_000;
/// The time without a change in the committed offsets after which a group counts as stuck, in milliseconds.
const STUCK_MS: i64 = 30_000;

/// A group's lag in the last hour, at intervals of 10 seconds. All arrays have the same length. Each node records the
/// 60 groups with the most lag and the 16 groups that were last viewed, so other groups can have gaps.
#[derive(Serialize, ToSchema)]
pub(crate) struct GroupHistory {
    /// The times in milliseconds since the Unix epoch, oldest first.
    time_ms: Vec<i64>,
    lag: Vec<Option<u64>>,
    lag_seconds: Vec<Option<f32>>,
}

/// Whether a group keeps up and, if not, why.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Diagnosis {
    status: LagStatus,
    explanation: String,
}

/// The state of a group's consumption.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum LagStatus {
    KeepingUp,
    CatchingUp,
    /// The group lags, and its trend is not known yet.
    Behind,
    FallingBehind,
    Stuck,
    Rebalancing,
    NoConsumer,
    Unknown,
}

/// The lag of groups in the topics that the caller may describe.
pub(super) struct GroupLags<'a> {
    view: &'a View,
    /// The nodes whose reports are in `sums`.
    leaders: BTreeSet<BrokerId>,
    only_topic: Option<TopicId>,
    sums: HashMap<&'a str, LagAmount>,
}

impl<'a> GroupLags<'a> {
    pub(super) fn new(view: &'a View, reports: &'a Reports, only_topic: Option<TopicId>) -> Self {
        let reports = reports.of_leaders(&view.image);
        let mut lags = GroupLags { view, leaders: reports.keys().copied().collect(), only_topic, sums: HashMap::new() };
        lags.sums.reserve(reports.values().map(|report| report.lag.len()).max().unwrap_or(0));
        for (group, topics) in reports.into_values().flat_map(|report| &report.lag) {
            let counted = topics.iter().filter(|Lag(topic, ..)| lags.counted_topic(*topic).is_some());
            let amount = counted.fold(LagAmount::ZERO, |sum, Lag(.., amount)| sum.plus(*amount));
            lags.sums.entry(group).and_modify(|sum| *sum = sum.plus(amount)).or_insert(amount);
        }
        lags
    }

    pub(super) fn of(&self, id: &str, group: &Group) -> LagAmount {
        let partitions = group.offsets().iter().filter_map(|c| self.counted_topic(c.topic_id)?.partition(c.partition));
        match partitions.into_iter().all(|state| self.leaders.contains(&state.leader)) {
            true => self.sums.get(id).copied().unwrap_or(LagAmount::ZERO),
            false => LagAmount::UNKNOWN,
        }
    }

    fn counted_topic(&self, id: TopicId) -> Option<&'a Topic> {
        let topic = self.only_topic.is_none_or(|only| only == id).then(|| self.view.image.topic_by_id(id))??;
        self.view.can_describe(ResourceType::Topic, topic.name()).then_some(topic)
    }
}

/// Get the last hour of a group's lag
///
/// Needs DESCRIBE on the group and on all topics in which it has committed offsets.
#[utoipa::path(get, path = "/groups/{group}/history", tag = "groups",
    responses((status = OK, description = "The history.", body = GroupHistory)))]
pub(crate) async fn get_group_history(context: Context, Path(group): Path<String>) -> Result<Json<GroupHistory>> {
    let view = context.view("GET /api/v1/groups/{group}/history");
    view.require(Operation::Describe, ResourceType::Group, &group)?;
    let forbidden = || Error::forbidden("the history needs DESCRIBE on all topics in which the group has offsets");
    let samples = history(&context, &view, &group).await.ok_or_else(forbidden)?;
    Ok(Json(GroupHistory {
        time_ms: samples.iter().map(|sample| sample.time_ms).collect(),
        lag: samples.iter().map(|sample| sample.lag.records).collect(),
        lag_seconds: samples.iter().map(|sample| sample.lag.seconds).collect(),
    }))
}

/// Returns the group's total lag over time, or `None` if it includes a topic that the caller may not describe.
pub(super) async fn history(context: &Context, view: &View, id: &str) -> Option<Vec<LagSample>> {
    let Some(group) = view.image.group(id) else { return Some(Vec::new()) };
    let topics: Vec<_> = group.offsets().topics().into_iter().filter_map(|id| view.image.topic_by_id(id)).collect();
    if !topics.iter().all(|topic| view.can_describe(ResourceType::Topic, topic.name())) {
        return None;
    }
    let reports = context.reports(&view.image, ReportQuery::GroupHistory(id.to_owned())).await;
    // The total at a time is known only if every node that has a replica contributes, because any of them may have led.
    let partitions = group.offsets().iter().filter_map(|c| view.image.partition(c.topic_id, c.partition));
    let hosts: BTreeSet<_> = partitions.flat_map(|state| state.replicas()).copied().collect();
    let mut sums = BTreeMap::<i64, (LagSample, usize)>::new();
    for (node, report) in reports.by_node.iter().filter_map(|(node, report)| Some((node, report.as_ref().ok()?))) {
        for sample in &report.lag_history {
            let (sum, count) = sums.entry(sample.time_ms).or_insert((LagSample { lag: LagAmount::ZERO, ..*sample }, 0));
            (sum.lag, sum.position) = (sum.lag.plus(sample.lag), sum.position.or(sample.position));
            *count += usize::from(hosts.contains(node));
        }
    }
    let total = |(sum, count): (LagSample, usize)| match count == hosts.len() {
        true => sum,
        false => LagSample { lag: LagAmount::UNKNOWN, ..sum },
    };
    Some(sums.into_values().map(total).collect())
}

/// Explains the current lag of a group, given its state, its number of members and its [`history`].
pub(super) fn explain((state, members): (&str, usize), lag: LagAmount, history: &[LagSample]) -> Diagnosis {
    let diagnosis = |status, explanation: &str| Diagnosis { status, explanation: explanation.to_owned() };
    let trend = Trend::of(history);
    let is_committing = trend.as_ref().is_some_and(|trend| trend.consumed > 0.0);
    match (lag.records, trend) {
        (None, _) => diagnosis(LagStatus::Unknown, "The leader of a partition is offline or does not respond."),
        _ if !matches!(state, "Stable" | "Empty") => {
            diagnosis(LagStatus::Rebalancing, "The members are rebalancing, and some may not consume until that ends.")
        }
        (Some(0), _) => diagnosis(LagStatus::KeepingUp, "The group has no unread records after its committed offsets."),
        // A consumer that assigns its own partitions commits offsets without being a member.
        _ if members == 0 && !is_committing => {
            diagnosis(LagStatus::NoConsumer, "The group has no members, so its records stay unread.")
        }
        _ if lag.seconds.is_some_and(|seconds| seconds <= KEEPING_UP_SECONDS) => {
            diagnosis(LagStatus::KeepingUp, "The group reads records within seconds of their arrival.")
        }
        (_, Some(trend)) if is_committing => trend.explain(members),
        (_, Some(trend)) if trend.period_ms >= STUCK_MS => diagnosis(
            LagStatus::Stuck,
            &format!(
                "The group has members and unread records, but its offsets have not advanced for at least {} seconds. \
                 Check the consumers for an error or a record that they cannot process.",
                trend.period_ms / 1000
            ),
        ),
        _ => diagnosis(LagStatus::Behind, "The group has unread records. Its trend is still being measured."),
    }
}

/// A group's recent rates in records per second.
struct Trend {
    period_ms: i64,
    consumed: f32,
    /// The growth of the lag, if it is known.
    growth: Option<f32>,
}

impl Trend {
    fn of(history: &[LagSample]) -> Option<Trend> {
        let mut lagging = history.iter().rev().take(2).filter(|sample| sample.position.is_some()).peekable();
        // The newest sample lacks its lag until every node has taken it.
        let newest = *lagging.peek()?;
        let last = lagging.find(|sample| sample.lag.records.is_some()).unwrap_or(newest);
        let earlier = history.iter().rev().skip_while(|sample| sample.time_ms >= last.time_ms);
        let first = earlier.take_while(|s| s.position.is_some() && last.time_ms - s.time_ms <= TREND_MS).last()?;
        let period_ms = last.time_ms - first.time_ms;
        let per_second = |change: f32| change * 1e3 / period_ms as f32;
        // A reset moves the position backward.
        let consumed = last.position?.wrapping_sub(first.position?).cast_signed();
        let growth =
            last.lag.records.zip(first.lag.records).map(|(last, first)| per_second(last as f32 - first as f32));
        (consumed >= 0).then(|| Trend { period_ms, consumed: per_second(consumed as f32), growth })
    }

    fn explain(&self, members: usize) -> Diagnosis {
        let consumed = self.consumed;
        let Some(growth) = self.growth else {
            let explanation = format!("The group reads {consumed:.1} records per second.");
            return Diagnosis { status: LagStatus::Behind, explanation };
        };
        let rates = format!("reads {consumed:.1} records per second while {:.1} arrive", (consumed + growth).max(0.0));
        let who = if members > 1 { format!("Its {members} members are") } else { "Its only consumer is".to_owned() };
        match growth >= 0.0 {
            true => Diagnosis {
                status: LagStatus::FallingBehind,
                explanation: format!(
                    "The group {rates}. {who} too slow. Add consumers, up to the number of partitions, or make them faster."
                ),
            },
            false => Diagnosis { status: LagStatus::CatchingUp, explanation: format!("The group {rates}.") },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Explains a lag of 60 seconds, given the lag and the position of samples that are 10 seconds apart.
    fn explain_samples(members: usize, samples: &[(u64, u32)]) -> Diagnosis {
        let amount = |records| LagAmount { records: Some(records), seconds: Some(60.0) };
        let sample = |(index, (records, position)): (usize, &(u64, u32))| LagSample {
            time_ms: index as i64 * 10_000,
            lag: amount(*records),
            position: Some(*position),
        };
        let history: Vec<_> = samples.iter().enumerate().map(sample).collect();
        explain((if members == 0 { "Empty" } else { "Stable" }, members), amount(500), &history)
    }

    #[test]
    fn lag_is_explained_by_the_rates_of_consumption_and_growth() {
        let slow = explain_samples(1, &[(100, u32::MAX - 9), (250, 40), (400, 90)]);
        assert_eq!(slow.status, LagStatus::FallingBehind);
        assert!(slow.explanation.starts_with("The group reads 5.0 records per second while 20.0 arrive."), "{slow:?}");
        let status = |members, samples: &[(u64, u32)]| explain_samples(members, samples).status;
        assert_eq!(status(2, &[(900, 0), (500, 600)]), LagStatus::CatchingUp);
        assert_eq!(status(2, &[(500, 7); 3]), LagStatus::Behind);
        assert_eq!(status(2, &[(500, 7); 4]), LagStatus::Stuck);
        assert_eq!(status(2, &[(100, 900), (100, 900), (100, 900), (500, 500)]), LagStatus::Behind);
        assert_eq!(status(0, &[(500, 7); 4]), LagStatus::NoConsumer);
        assert_eq!(status(0, &[(900, 0), (500, 600)]), LagStatus::CatchingUp);
    }
}
