//! Applies scheduled faults to one standalone broker and its clients, and reverts them when they expire.

use std::future::Future;
use std::time::Duration;

use chronik_env::random::Random;
use chronik_env::sim_disk::{CrashMode, FaultRule, SimDisk};
use tokio::sync::watch;

use crate::clients::{RunContext, client_name};
use crate::cluster::Cluster;
use crate::faults::{FAULT_PHASE_MS, Fault, MetadataFault};
use crate::files::{Files, read_files, write_files};

const METADATA_DIR: &str = "/data/__meta-0";
/// How long a fault makes a broker run with an outdated, truncated or missing metadata log, in simulated milliseconds.
const REPLACED_METADATA_MS: u64 = 600;
/// The latency to which slowed links are reset when faults end.
const NORMAL_LATENCY: Duration = Duration::from_millis(2);
/// The time within which a clean shutdown must complete, in simulated milliseconds.
const STOP_TIMEOUT_MS: u64 = 10_000;

/// The state of the faults that are currently applied to one broker. All times are in simulated milliseconds.
pub struct FaultDriver {
    node: usize,
    pub run: RunContext,
    /// Set to `true` when the broker's disk is replaced. The broker's clients then stop, because their acknowledged
    /// writes are lost.
    pub data_lost: watch::Sender<bool>,
    /// A copy of the metadata log taken at an earlier crash, which a fault can restore to simulate an outdated backup.
    earlier_metadata: Option<Files>,
    /// The broker's real metadata log files, saved while a fault makes it run with an outdated, truncated or missing
    /// log. They are restored at the next restart.
    newest_metadata: Option<Files>,
    /// An earlier copy of the broker's whole disk, which a fault can restore to simulate an outdated backup.
    earlier_disk: Option<SimDisk>,
    /// The time at which the crashed broker restarts.
    restart_at: Option<u64>,
    /// The start time of the clean shutdown in progress, and how long the broker stays down afterward.
    stopping: Option<(u64, u64)>,
    resume_at: Option<u64>,
    /// The clients that are partitioned from the broker, each with the time at which its link is restored.
    partitioned: Vec<(u64, &'static str)>,
    /// The clients whose links have increased latency.
    slowed: Vec<&'static str>,
    healed: bool,
}

impl FaultDriver {
    pub fn new(cluster: &Cluster, node: usize, random: &Random) -> Self {
        FaultDriver {
            node,
            run: RunContext::new(cluster, node, random),
            data_lost: watch::Sender::new(false),
            earlier_metadata: None,
            newest_metadata: None,
            earlier_disk: None,
            restart_at: None,
            stopping: None,
            resume_at: None,
            partitioned: Vec::new(),
            slowed: Vec::new(),
            healed: false,
        }
    }

    /// Adds a client that is canceled if the broker's disk is replaced.
    pub fn add_client(&self, cluster: &mut Cluster, role: &str, client: impl Future<Output = ()> + 'static) {
        let mut data_lost = self.data_lost.subscribe();
        cluster.add_client(client_name(role, &self.run.broker), async move {
            tokio::select! {
                biased;
                _ = data_lost.wait_for(|is_lost| *is_lost) => {}
                () = client => {}
            }
        });
    }

    fn client_host(&self, role: &str) -> String {
        client_name(role, &self.run.broker)
    }

    /// Reverts the faults that have expired at `now`. When the fault phase ends, reverts all remaining faults and
    /// restarts the broker.
    pub fn tick(&mut self, cluster: &mut Cluster, now: u64) {
        let due: Vec<_> = self.partitioned.extract_if(.., |(at, _)| *at <= now).collect();
        for (_, client) in due {
            cluster.heal_link(&self.client_host(client), &self.run.broker);
        }
        if self.resume_at.take_if(|at| *at <= now).is_some() {
            cluster.resume(self.node);
        }
        if let Some((since, down_ms)) = self.stopping {
            if cluster.has_stopped(self.node) {
                self.crash(cluster, CrashMode::Process);
                self.restart_at = Some(now + down_ms);
            } else if now > since + STOP_TIMEOUT_MS {
                self.run.trace.report_violation(format!(
                    "L1: {} did not finish shutting down in time\n{}",
                    self.run.broker,
                    cluster.report()
                ));
                self.stopping = None;
            }
        }
        if self.restart_at.is_some_and(|at| at <= now) {
            self.restart(cluster);
        }
        if now >= FAULT_PHASE_MS && !self.healed {
            self.healed = true;
            self.run.trace.note(format_args!("{} healed", self.run.broker));
            for client in self.slowed.drain(..).collect::<Vec<_>>() {
                cluster.set_latency(&self.client_host(client), &self.run.broker, NORMAL_LATENCY);
            }
            // A broker whose data directory has failed, or that failed to start, only recovers after a restart.
            self.crash(cluster, CrashMode::Process);
            self.restart(cluster);
        }
    }

    fn crash(&mut self, cluster: &mut Cluster, mode: CrashMode) {
        (self.stopping, self.resume_at) = (None, None);
        cluster.crash(self.node, mode);
    }

    fn restart(&mut self, cluster: &mut Cluster) {
        if let Some(newest) = self.newest_metadata.take() {
            self.crash(cluster, CrashMode::Process);
            write_files(&cluster.disk(self.node), METADATA_DIR, &newest);
            cluster.set_checked(self.node, true);
        }
        self.partitioned.clear();
        self.restart_at = None;
        cluster.start(self.node);
    }

    pub fn inject(&mut self, cluster: &mut Cluster, fault: Fault) {
        let now = cluster.now_ms();
        self.run.trace.note(format_args!("{} {fault:?}", self.run.broker));
        match fault {
            Fault::Crash { mode, down_ms } => {
                self.crash(cluster, mode);
                self.restart_at = Some(now + down_ms);
            }
            Fault::ReplaceMetadata(_) if self.newest_metadata.is_some() => {}
            Fault::ReplaceMetadata(kind) => self.start_with_replaced_metadata(cluster, kind),
            // These faults are skipped while a restart is pending, because the broker is down or is running with a
            // deliberately broken metadata log.
            Fault::ReplaceDisk { .. } | Fault::Stop { .. } | Fault::Pause { .. } if self.restart_at.is_some() => {}
            // A broker that is down or stopping is already disconnected from all clients, so network faults are
            // skipped.
            Fault::Partition { .. } | Fault::OneWay { .. } if self.restart_at.is_some() || self.stopping.is_some() => {}
            Fault::Partition { client, duration_ms } => {
                cluster.partition(&self.client_host(client), &self.run.broker);
                self.partitioned.push((now + duration_ms, client));
            }
            Fault::OneWay { client, drops_responses, duration_ms } => {
                let host = self.client_host(client);
                let (from, to) = (host.as_str(), self.run.broker.as_str());
                let (from, to) = if drops_responses { (to, from) } else { (from, to) };
                cluster.partition_one_way(from, to);
                self.partitioned.push((now + duration_ms, client));
            }
            Fault::Slow { client, latency_ms } => {
                cluster.set_latency(&self.client_host(client), &self.run.broker, Duration::from_millis(latency_ms));
                self.slowed.push(client);
            }
            Fault::Disk { call, failure } => {
                let after = self.run.random.next_u64() % 4;
                let rule = FaultRule { call, path_contains: ".log".into(), after, times: 1, failure };
                cluster.disk(self.node).inject_fault(rule);
            }
            Fault::Stop { down_ms } => {
                // Tokio closes the connections in a random order. The broker is isolated so that clients cannot observe
                // that order, which would make the run nondeterministic.
                cluster.isolate(self.node);
                self.partitioned.clear();
                cluster.stop(self.node);
                self.stopping = Some((now, down_ms));
            }
            Fault::Pause { duration_ms } => {
                cluster.pause(self.node);
                self.resume_at = Some(now + duration_ms);
            }
            Fault::ReplaceDisk { is_empty, down_ms } => self.replace_disk(cluster, is_empty, now + down_ms),
        }
    }

    fn start_with_replaced_metadata(&mut self, cluster: &mut Cluster, kind: MetadataFault) {
        self.crash(cluster, CrashMode::Process);
        let disk = cluster.disk(self.node);
        // The directory may not exist if the broker has not completed its first start.
        let newest = read_files(&disk, METADATA_DIR);
        let earlier = self.earlier_metadata.replace(newest.clone()).unwrap_or_default();
        let replacement = match kind {
            MetadataFault::Outdated => earlier,
            MetadataFault::Truncated => {
                newest.iter().map(|(n, bytes)| (n.clone(), bytes[..bytes.len() / 2].to_vec())).collect()
            }
            MetadataFault::Missing => Files::new(),
        };
        write_files(&disk, METADATA_DIR, &replacement);
        self.newest_metadata = Some(newest);
        self.restart_at = Some(cluster.now_ms() + REPLACED_METADATA_MS);
        cluster.set_checked(self.node, false);
        cluster.start_isolated(self.node);
    }

    /// Crashes the broker and replaces its disk with an empty one if `is_empty` is set, otherwise with an earlier copy.
    /// If no earlier copy exists yet, keeps the disk and saves a copy for the next such fault.
    fn replace_disk(&mut self, cluster: &mut Cluster, is_empty: bool, restart_at: u64) {
        self.crash(cluster, CrashMode::Process);
        self.restart_at = Some(restart_at);
        let seed = self.run.random.next_u64();
        let disk = match self.earlier_disk.take() {
            _ if is_empty => SimDisk::new(seed),
            Some(earlier) => earlier,
            None => {
                self.earlier_disk = Some(cluster.disk(self.node).image(CrashMode::Process, seed));
                return;
            }
        };
        self.data_lost.send_replace(true);
        cluster.replace_disk(self.node, disk);
    }
}
