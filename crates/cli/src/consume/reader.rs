//! The consumer's read loop: fetches and prints records, tracks offsets, and handles unavailable partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufWriter, Write};
use std::time::Duration;

use chronik_client::{ApiError, Client, FetchLimits, Fetcher, GroupMember, OffsetSpec, TopicPartition, Unavailability};
use chronik_protocol::error::ErrorCode;
use tokio::time::{Instant, sleep};

use super::{ConsumeOptions, Printer, StartPosition};
use crate::error::CliError;
use crate::report::partition_list;

/// The time for which a partition may be unavailable, for example during a leader election, before a warning is
/// printed.
const UNAVAILABLE_GRACE_PERIOD: Duration = Duration::from_secs(5);
/// The backoff between lookups of a partition's start offset.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

pub struct Reader<'a> {
    pub client: &'a mut Client,
    options: &'a ConsumeOptions,
    fetcher: Fetcher,
    /// Whether the initial start offsets have been looked up. After that, a requested offset beyond a partition's end
    /// is clamped instead of rejected.
    is_started: bool,
    /// Whether the reader is a group member. A member resumes at committed offsets, which retention may have deleted.
    is_member: bool,
    /// The group's committed offsets, at which consumption resumes.
    committed: BTreeMap<TopicPartition, i64>,
    /// The end offset of each partition when consumption started, which is the stopping point for `--exit-at-end`.
    end_offsets: BTreeMap<TopicPartition, i64>,
    /// The time of the last lookup of start offsets.
    last_offset_lookup: Instant,
    pub printed: u64,
    last_record_time: Instant,
    /// The offset to commit for each partition: that of the first record that was fetched but not printed, or else the
    /// fetch position, which is also past any trailing markers and aborted records.
    next_offsets: BTreeMap<TopicPartition, i64>,
    /// The unavailable partitions for which a warning has been printed.
    warned: BTreeSet<TopicPartition>,
}

impl<'a> Reader<'a> {
    pub fn new(client: &'a mut Client, options: &'a ConsumeOptions) -> Self {
        Reader {
            client,
            options,
            fetcher: Fetcher::new(options.isolation, FetchLimits::default()),
            is_started: false,
            is_member: false,
            committed: BTreeMap::new(),
            end_offsets: BTreeMap::new(),
            last_offset_lookup: Instant::now(),
            printed: 0,
            last_record_time: Instant::now(),
            next_offsets: BTreeMap::new(),
            warned: BTreeSet::new(),
        }
    }

    /// Seeks `partitions` to their start offsets. Partitions that have no leader are retried later.
    pub async fn start(&mut self, partitions: &[TopicPartition]) -> Result<(), CliError> {
        self.seek_to_start(partitions).await?;
        if !self.is_started {
            // The time spent looking up offsets does not count toward the idle timeout.
            self.last_record_time = Instant::now();
            self.is_started = true;
        }
        Ok(())
    }

    /// Adds newly discovered partitions at offset 0, regardless of the start position, because all of their records
    /// were produced after consumption started.
    pub fn add_new_partitions(&mut self, partitions: &[TopicPartition]) {
        for tp in partitions {
            if !self.fetcher.positions().contains_key(tp) && !self.fetcher.unavailable().contains_key(tp) {
                self.fetcher.seek(&tp.0, tp.1, 0);
            }
        }
    }

    /// Returns whether the reader has no partitions at all, available or not.
    pub fn has_no_partitions(&self) -> bool {
        self.fetcher.positions().is_empty() && self.fetcher.unavailable().is_empty()
    }

    /// Replaces the reader's partitions with the member's assignment. Each partition starts at its committed offset, or
    /// at the configured start position if it has none.
    pub async fn apply_assignment(&mut self, member: &mut GroupMember) -> Result<(), CliError> {
        self.fetcher.clear();
        self.end_offsets.clear();
        self.next_offsets.clear();
        self.is_member = true;
        let assigned = member.assignment().to_vec();
        let committed = self.client.committed_offsets(member.group(), Some(&assigned)).await?;
        let valid = committed.into_iter().filter(|c| c.offset >= 0);
        self.committed = valid.map(|c| ((c.topic, c.partition), c.offset)).collect();
        self.start(&assigned).await
    }

    /// Looks up the start offset of each partition and seeks to it. Partitions whose lookup fails with a retriable
    /// error are marked as unavailable.
    async fn seek_to_start(&mut self, partitions: &[TopicPartition]) -> Result<(), CliError> {
        self.last_offset_lookup = Instant::now();
        let first = self.lookup_offsets(partitions, OffsetSpec::Earliest).await?;
        let end_offsets = self.lookup_offsets(partitions, OffsetSpec::Latest).await?;
        let time_offsets = match self.options.from {
            StartPosition::Time(timestamp_ms) => self.lookup_offsets(partitions, OffsetSpec::At(timestamp_ms)).await?,
            _ => end_offsets.clone(),
        };
        for tp in partitions {
            let offsets = (first.get(tp), end_offsets.get(tp), time_offsets.get(tp));
            let (Some(&first), Some(&end), Some(&time_offset)) = offsets else { continue };
            let start = match (self.committed.get(tp), self.options.from) {
                (Some(offset), _) => *offset,
                (None, StartPosition::Beginning) => first,
                (None, StartPosition::End) => end,
                (None, StartPosition::Last(count)) => (end - count).max(first),
                // No record is at or after the timestamp.
                (None, StartPosition::Time(_)) if time_offset < 0 => end,
                (None, StartPosition::Time(_)) => time_offset,
                (None, StartPosition::Offset(offset)) if offset > end && !self.is_started => {
                    let label = partition_label(tp);
                    return Err(CliError::Failed(format!("{label}: offset {offset} is beyond the end offset {end}")));
                }
                (None, StartPosition::Offset(offset)) if self.is_member => offset.max(first).min(end),
                (None, StartPosition::Offset(offset)) => offset.min(end),
            };
            self.fetcher.seek(&tp.0, tp.1, start);
            self.next_offsets.insert(tp.clone(), start);
            self.end_offsets.entry(tp.clone()).or_insert(end);
        }
        Ok(())
    }

    async fn lookup_offsets(
        &mut self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Result<BTreeMap<TopicPartition, i64>, CliError> {
        let queries: Vec<_> = partitions.iter().map(|(topic, p)| (topic.clone(), *p, spec)).collect();
        let results = match self.client.list_offsets_once(&queries, self.options.isolation).await {
            Ok(results) => results,
            Err(e) if e.is_disconnect() => {
                let reason = ApiError::from(&e);
                queries.into_iter().map(|(topic, partition, _)| (topic, partition, Err(reason.clone()))).collect()
            }
            Err(e) => return Err(e.into()),
        };
        let mut offsets = BTreeMap::new();
        for (topic, partition, offset) in results {
            let tp = (topic, partition);
            match offset {
                Ok(offset) => drop(offsets.insert(tp, offset)),
                // At startup, an unknown partition is a fatal error. Later it is treated as temporarily unavailable.
                Err(e) if e.is_retriable() && (self.is_started || !e.is(ErrorCode::UnknownTopicOrPartition)) => {
                    self.fetcher.mark_unavailable(tp, e);
                }
                Err(e) => return Err(CliError::Failed(format!("{}: {e}", partition_label(&tp)))),
            }
        }
        Ok(offsets)
    }

    pub fn is_done(&self) -> bool {
        let reached_count = self.options.count.is_some_and(|count| self.printed >= count);
        let idle = self.options.idle_timeout.is_some_and(|idle| self.last_record_time.elapsed() >= idle);
        reached_count || idle || (self.options.exit_at_end && self.is_at_end())
    }

    /// Returns whether every partition has either been read to its initial end offset or has been unavailable past its
    /// timeout.
    fn is_at_end(&self) -> bool {
        let available = self.fetcher.positions().keys().filter(|tp| !self.fetcher.unavailable().contains_key(*tp));
        let mut finished = available.map(|tp| self.is_fully_read(tp));
        finished.all(|is_read| is_read)
            && self.unread_partitions().all(|(_, unavailability)| self.has_timed_out(unavailability))
    }

    /// Returns whether a partition has been read to its initial end offset. Partitions discovered after startup have no
    /// such offset and count as fully read.
    fn is_fully_read(&self, tp: &TopicPartition) -> bool {
        match (self.fetcher.positions().get(tp), self.end_offsets.get(tp)) {
            (Some(offset), Some(end)) => offset >= end,
            (offset, _) => offset.is_some(),
        }
    }

    /// Returns the unavailable partitions that may still have unread records.
    fn unread_partitions(&self) -> impl Iterator<Item = (&TopicPartition, &Unavailability)> {
        self.fetcher.unavailable().iter().filter(|(tp, _)| !self.is_fully_read(tp))
    }

    /// Returns whether to stop waiting for an unavailable partition. After a network error, the consumer waits for the
    /// full request timeout, because the broker may be restarting. After an error reported by the cluster, it waits
    /// only for a short grace period.
    fn has_timed_out(&self, unavailability: &Unavailability) -> bool {
        let is_network_error = unavailability.reason.is(ErrorCode::NetworkException);
        let timeout = if is_network_error { self.client.options().request_timeout } else { UNAVAILABLE_GRACE_PERIOD };
        unavailability.since.elapsed() >= timeout
    }

    /// Checks that `--exit-at-end`, if given, read every partition to its end.
    ///
    /// # Errors
    ///
    /// Returns an error that lists the partitions that were unavailable and not fully read.
    pub fn check_complete(&self) -> Result<(), CliError> {
        let unread: Vec<_> = self.unread_partitions().collect();
        let reached_count = self.options.count.is_some_and(|count| self.printed >= count);
        if !self.options.exit_at_end || reached_count || unread.is_empty() {
            return Ok(());
        }
        Err(CliError::Failed(format!(
            "some partitions were unavailable and were not read to the end: {}",
            format_unavailable(&unread)
        )))
    }

    /// Fetches once from every leader and prints the records.
    pub async fn poll_and_print(&mut self, print: &mut Printer<'_>) -> Result<(), CliError> {
        if self.has_no_partitions() {
            // There is nothing to fetch until a partition is assigned or created, so sleep to avoid a busy loop.
            sleep(self.fetcher.limits.max_wait).await;
            return Ok(());
        }
        let unavailable = self.fetcher.unavailable().keys();
        let unpositioned: Vec<TopicPartition> =
            unavailable.filter(|p| !self.fetcher.positions().contains_key(*p)).cloned().collect();
        if !unpositioned.is_empty() && self.last_offset_lookup.elapsed() >= RETRY_BACKOFF {
            self.seek_to_start(&unpositioned).await?;
        }
        let fetched = self.fetcher.poll(self.client).await?;
        let mut out = BufWriter::new(io::stdout().lock());
        let mut printed = 0;
        let mut read_to = Vec::new();
        let mut out_of_range = Vec::new();
        for part in fetched {
            let tp = (part.topic, part.partition);
            let records = match part.result {
                Ok(records) => records,
                // As in Kafka's consumer, an out-of-range position is reset, for example when retention has deleted the
                // records.
                Err(e)
                    if e.is(ErrorCode::OffsetOutOfRange) && (self.is_member || self.options.from.is_log_boundary()) =>
                {
                    out_of_range.push(tp);
                    continue;
                }
                Err(e) if e.is(ErrorCode::OffsetOutOfRange) => {
                    return Err(CliError::Failed(format!(
                        "{}: the requested offset is outside the range of the log: {e}",
                        partition_label(&tp)
                    )));
                }
                Err(e) => return Err(e.into()),
            };
            let mut next = self.fetcher.positions().get(&tp).copied();
            for record in records {
                if self.options.count.is_some_and(|count| self.printed + printed >= count) {
                    next = Some(record.offset.0);
                    break;
                }
                print(&mut out, &tp.0, tp.1, &record)?;
                printed += 1;
            }
            read_to.extend(next.map(|next| (tp, next)));
        }
        out.flush()?;
        drop(out);
        self.next_offsets.extend(read_to);
        if printed > 0 {
            self.printed += printed;
            self.last_record_time = Instant::now();
        }
        self.reset_offsets(&out_of_range).await?;
        self.report_unavailable()
    }

    /// Resets partitions whose position is out of range to the configured start position, and prints a warning for
    /// each.
    async fn reset_offsets(&mut self, out_of_range: &[TopicPartition]) -> Result<(), CliError> {
        if out_of_range.is_empty() {
            return Ok(());
        }
        self.committed.retain(|tp, _| !out_of_range.contains(tp));
        self.seek_to_start(out_of_range).await?;
        for tp in out_of_range {
            let new_offset = self.fetcher.positions().get(tp);
            if let Some(offset) = new_offset.filter(|_| !self.fetcher.unavailable().contains_key(tp)) {
                let label = partition_label(tp);
                eprintln!("chronik: {label}: the fetch position is out of range; resetting to offset {offset}");
            }
        }
        Ok(())
    }

    /// Prints one warning for each partition that has been unavailable for longer than the grace period.
    ///
    /// # Errors
    ///
    /// Fails if every partition has been unavailable for at least the request timeout.
    fn report_unavailable(&mut self) -> Result<(), CliError> {
        let unavailable = self.fetcher.unavailable();
        let none_available = self.fetcher.positions().keys().all(|tp| unavailable.contains_key(tp));
        let timeout = self.client.options().request_timeout;
        if none_available
            && !unavailable.is_empty()
            && unavailable.values().all(|unavailability| unavailability.since.elapsed() >= timeout)
        {
            let unavailable: Vec<_> = unavailable.iter().collect();
            return Err(CliError::Failed(format!(
                "cannot consume because all partitions are unavailable: {}",
                format_unavailable(&unavailable)
            )));
        }
        self.warned.retain(|tp| unavailable.contains_key(tp));
        let is_new = |tp: &TopicPartition, unavailability: &Unavailability| {
            // With `--exit-at-end`, no warning is printed for a partition that has timed out, because the final error
            // lists it.
            let is_abandoned = self.options.exit_at_end && self.has_timed_out(unavailability);
            !self.warned.contains(tp) && !is_abandoned && unavailability.since.elapsed() >= UNAVAILABLE_GRACE_PERIOD
        };
        let new: Vec<_> = unavailable.iter().filter(|(tp, unavailability)| is_new(tp, unavailability)).collect();
        if !new.is_empty() {
            eprintln!("chronik: waiting for unavailable partitions: {}", format_unavailable(&new));
            self.warned.extend(new.into_iter().map(|(tp, _)| tp.clone()));
        }
        Ok(())
    }

    pub async fn commit(&mut self, member: &mut GroupMember) -> Result<(), CliError> {
        if !self.options.auto_commit {
            return Ok(());
        }
        let offsets: Vec<_> =
            self.next_offsets.iter().map(|((topic, partition), next)| (topic.clone(), *partition, *next)).collect();
        for (topic, partition, result) in member.commit(self.client, &offsets).await? {
            if let Err(e) = result {
                eprintln!("chronik: failed to commit the offset for {topic} partition {partition}: {e}");
            }
        }
        Ok(())
    }
}

fn partition_label((topic, partition): &TopicPartition) -> String {
    format!("{topic} partition {partition}")
}

/// Formats unavailable partitions grouped by topic and reason: `t partitions 0, 2: REASON; u partition 1: REASON`.
fn format_unavailable(unavailable: &[(&TopicPartition, &Unavailability)]) -> String {
    let mut grouped: BTreeMap<(&str, String), Vec<i32>> = BTreeMap::new();
    for ((topic, partition), unavailability) in unavailable {
        grouped.entry((topic, unavailability.reason.to_string())).or_default().push(*partition);
    }
    let parts =
        grouped.iter().map(|((topic, reason), partitions)| format!("{topic} {}: {reason}", partition_list(partitions)));
    parts.collect::<Vec<_>>().join("; ")
}
