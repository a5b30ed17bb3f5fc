//! `chronik group lag`: shows the lag of consumer groups in records and in seconds, once or repeatedly.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::time::Duration;

use chronik_admin::groups::{PartitionProgress, group_progress};
use chronik_admin::lag::{LagStatus, Standstill, lag_seconds, lagging_position};
use chronik_admin::record_times::{NextRecord, RecordTimes};
use chronik_client::{ApiError, Client, ClientError, GroupDescription, TopicPartition};
use chronik_env::clock::Clock;
use chronik_env::real::{self, RealClock};
use clap::Args;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::common::parse_duration;
use crate::error::CliError;
use crate::report::{Output, Report, print_line};
use crate::timestamp;

/// The columns with `--watch`. A single report lacks the last one.
const COLUMNS: &[&str] = &["group", "state", "topic", "partitions", "lag", "lag_seconds", "status"];
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// The ANSI sequence that moves the cursor to the top and clears the terminal.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

#[derive(Debug, Args)]
pub struct Lag {
    /// Groups to show [default: all]
    #[arg(value_name = "GROUP")]
    groups: Vec<String>,
    /// Refresh the lag until interrupted, and report stuck consumers
    #[arg(short, long)]
    watch: bool,
    /// Wait for this duration between refreshes
    #[arg(long, requires = "watch", value_name = "DURATION", value_parser = parse_duration, default_value = "2s")]
    interval: Duration,
    /// Report a member as stuck if it has unread records and its committed offset does not change for this duration
    #[arg(long, requires = "watch", value_name = "DURATION", value_parser = parse_duration, default_value = "45s")]
    stuck_after: Duration,
}

/// The standstill of each group on each of its partitions.
type Standstills = BTreeMap<(String, TopicPartition), Standstill>;
/// A group's name, and its description and progress or the coordinator's error.
type GroupLag = (String, Result<(GroupDescription, Vec<PartitionProgress>), ApiError>);

impl Lag {
    pub async fn run(&self, client: &mut Client, output: Output) -> Result<(), CliError> {
        let mut monitor = Monitor { args: self, times: RecordTimes::default(), standstills: Standstills::new() };
        if !self.watch {
            return monitor.refresh(client).await?.0.print(output);
        }
        tokio::select! {
            result = monitor.watch(client, output) => result,
            signal = real::stop_signal() => Ok(signal.map(drop)?),
        }
    }

    async fn query(&self, client: &mut Client) -> Result<Vec<GroupLag>, CliError> {
        let names = match self.groups.is_empty() {
            false => self.groups.clone(),
            true => client.list_groups().await?.into_iter().map(|g| g.group).collect(),
        };
        let mut groups = Vec::new();
        for name in names {
            match client.describe_group(&name).await {
                Ok(group) => {
                    let progress = group_progress(client, &group).await?;
                    groups.push((name, Ok((group, progress))));
                }
                Err(ClientError::Api(e)) => groups.push((name, Err(e))),
                Err(e) => return Err(e.into()),
            }
        }
        Ok(groups)
    }
}

/// The state that the command keeps between refreshes.
struct Monitor<'a> {
    args: &'a Lag,
    times: RecordTimes,
    standstills: Standstills,
}

impl Monitor<'_> {
    async fn watch(&mut self, client: &mut Client, output: Output) -> Result<(), CliError> {
        // An error in the first refresh ends the command, because the cause is probably a wrong address or credential.
        let mut refreshed = Ok(self.refresh(client).await?);
        loop {
            let time = timestamp::format_utc(RealClock::default().wall_ms());
            match (refreshed, output) {
                (Ok((report, stuck)), Output::Json) => {
                    print_line(&json!({ "time": time, "groups": report.json(), "stuck": stuck }).to_string())?;
                }
                (Ok((report, stuck)), Output::Table) => print_table(&time, report, &stuck)?,
                (Err::<_, CliError>(failure), _) => eprintln!("chronik: {time}: cannot refresh the lag: {failure}"),
            }
            sleep(self.args.interval.max(MIN_INTERVAL)).await;
            refreshed = self.refresh(client).await;
        }
    }

    /// Returns one row for each topic of each group, and one JSON object for each stuck partition.
    async fn refresh(&mut self, client: &mut Client) -> Result<(Report, Vec<Value>), CliError> {
        let groups = self.args.query(client).await?;
        let all = groups.iter().flat_map(|(_, group)| group).flat_map(|(_, progress)| progress);
        let ends = all.filter_map(|p| Some((lagging_position(p)?, *p.end.as_ref().ok()?)));
        self.times.look_up(client, ends.collect()).await;
        let columns = &COLUMNS[..COLUMNS.len() - usize::from(!self.args.watch)];
        let mut report = Report::new(columns);
        let mut stuck = Vec::new();
        let now_ms = RealClock::default().wall_ms();
        let previous = std::mem::take(&mut self.standstills);
        for (name, group) in &groups {
            let (group, progress) = match group {
                Ok(group) => group,
                Err(e) => {
                    report.add_api_error(vec![json!(name)], e);
                    continue;
                }
            };
            let row = |cells: [Value; 5]| [json!(name), json!(group.state)].into_iter().chain(cells);
            let mut available = Vec::new();
            for p in progress {
                match &p.end {
                    Ok(_) => available.push((p, self.observe(name, p, &previous, &mut stuck))),
                    Err(e) => report.add_api_error(vec![json!(name), json!(group.state), json!(p.topic), json!(1)], e),
                }
            }
            if available.is_empty() {
                let cells = [Value::Null, json!(0), json!(0), json!(0), Value::Null];
                report.add_row(row(cells).take(columns.len()).collect());
            }
            for topic in available.chunk_by(|(a, _), (b, _)| a.topic == b.topic) {
                // The lag is unknown if any partition has no committed offset.
                let lag: Option<i64> = topic.iter().map(|(p, _)| p.lag()).sum();
                let seconds =
                    topic.iter().try_fold(0, |max, (p, _)| Some(lag_seconds(p, self.next_record(p), now_ms)?.max(max)));
                let status = topic.iter().map(|(_, status)| *status).max().map(status_name);
                let cells = [json!(topic[0].0.topic), json!(topic.len()), json!(lag), json!(seconds), json!(status)];
                report.add_row(row(cells).take(columns.len()).collect());
            }
        }
        Ok((report, stuck))
    }

    fn next_record(&self, progress: &PartitionProgress) -> Option<NextRecord> {
        self.times.get(&lagging_position(progress)?)
    }

    /// Compares a partition's progress with the `previous` refresh. Adds the partition to `stuck` if it is stuck.
    fn observe(
        &mut self,
        group: &str,
        progress: &PartitionProgress,
        previous: &Standstills,
        stuck: &mut Vec<Value>,
    ) -> LagStatus {
        let key = (group.to_owned(), (progress.topic.clone(), progress.partition));
        let mut standstill = previous.get(&key).copied().unwrap_or_default();
        let status = standstill.observe(progress, self.next_record(progress), Instant::now(), self.args.stuck_after);
        self.standstills.insert(key, standstill);
        if let (LagStatus::Stuck(elapsed), Some(member)) = (status, &progress.member) {
            stuck.push(json!({
                "group": group, "topic": progress.topic, "partition": progress.partition,
                "offset": progress.current, "stuck_seconds": elapsed.as_secs(), "lag": progress.lag(),
                "lag_growth": standstill.growth(progress), "client": member.client_id, "host": member.host,
                "member": member.member_id,
            }));
        }
        status
    }
}

fn status_name(status: LagStatus) -> &'static str {
    match status {
        LagStatus::CaughtUp => "caught up",
        LagStatus::Behind => "behind",
        LagStatus::NoConsumer => "no consumer",
        LagStatus::Stuck(_) => "STUCK",
    }
}

fn print_table(time: &str, report: Report, stuck: &[Value]) -> Result<(), CliError> {
    const STUCK_COLUMNS: &[&str] =
        &["group", "topic", "partition", "offset", "stuck_seconds", "lag", "lag_growth", "client", "host", "member"];
    print_line(&format!("{}{time}", if io::stdout().is_terminal() { CLEAR_SCREEN } else { "" }))?;
    report.print_table()?;
    print_line("")?;
    if stuck.is_empty() {
        return Ok(());
    }
    let mut table = Report::new(STUCK_COLUMNS);
    stuck.iter().for_each(|row| table.add_row(STUCK_COLUMNS.iter().map(|column| row[*column].clone()).collect()));
    print_line(&format!("These members have unread records, but do not commit offsets:\n{}", table.table()))
}
