//! The state that the benchmark sections share, which records their results and failures.

use std::path::PathBuf;

use crate::RunArgs;
use crate::broker::LaunchError;
use crate::client::Client;
use crate::data::DataFile;
use crate::goals::{Goal, goals};
use crate::machine::Machine;
use crate::plan::{LIBRDKAFKA, Plan, Section};
use crate::process::ToolError;
use crate::program::ClientProgram;
use crate::report;
use crate::results::{Results, Samples};
use crate::subject::{Broker, Subject};
use crate::tools::Tools;
use crate::wire::WireError;

/// The reason that a measurement produced no result.
#[derive(Debug, thiserror::Error)]
pub enum MeasureError {
    #[error(transparent)]
    Tool(#[from] ToolError),
    #[error(transparent)]
    Launch(#[from] LaunchError),
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("no program is configured for the client {0}: use `cargo xtask bench`, or pass --client")]
    NoProgram(&'static str),
    #[error("{failed} of {sent} messages were not acknowledged")]
    Undelivered { sent: u64, failed: u64 },
    #[error("read-back mismatch: {acked} records were acknowledged, but the consumer reported: {read}")]
    ReadBackMismatch { acked: u64, read: String },
    #[error("measurement did not complete: {line}")]
    Incomplete { line: String },
    #[error("the broker did not exit after SIGTERM and was killed")]
    ShutdownTimeout,
}

/// The configuration and results of a benchmark run, shared by all sections.
pub struct Bench {
    pub tools: Tools,
    pub client: Client,
    pub plan: Plan,
    pub brokers: Vec<Broker>,
    /// The section whose data file receives the samples and the failures.
    pub section: Section,
    /// While this is true, samples are discarded, but failures are kept.
    pub is_warming_up: bool,
    programs: Vec<ClientProgram>,
    sections: Vec<Section>,
    filter: Vec<String>,
    machine: Machine,
    versions: Vec<String>,
    /// The results of each data file, with its name.
    results: Vec<(&'static str, Results)>,
    out: Option<PathBuf>,
}

impl Bench {
    pub fn new(tools: Tools, plan: Plan, args: &RunArgs) -> Self {
        let mut programs = args.shared.clients.clone();
        programs.push(ClientProgram::new(LIBRDKAFKA, &tools.probe()));
        Self {
            client: Client::new(&tools),
            plan,
            brokers: args.shared.brokers.clone(),
            programs,
            section: Section::Clients,
            is_warming_up: false,
            sections: args.sections.clone(),
            filter: args.filter.clone(),
            machine: Machine::detect(tools.root()),
            versions: tools.versions(&args.shared.brokers),
            results: Vec::new(),
            out: args.shared.out.clone(),
            tools,
        }
    }

    pub fn is_selected(&self, section: Section) -> bool {
        self.sections.contains(&section)
    }

    /// Returns the program of the client library `name`.
    ///
    /// # Errors
    /// Fails if no `--client` option has that name.
    pub fn program(&self, name: &'static str) -> Result<&ClientProgram, MeasureError> {
        self.programs.iter().find(|program| program.name == name).ok_or(MeasureError::NoProgram(name))
    }

    /// Returns true if the name of the benchmark `row` matches `--filter`.
    pub fn matches_filter(&self, row: &str) -> bool {
        self.filter.iter().all(|text| row.contains(text))
    }

    /// Calls `round` once per warm-up round and then `measured_rounds` times.
    pub fn run_rounds(&mut self, measured_rounds: u32, mut round: impl FnMut(&mut Self, u32)) {
        for index in 0..self.plan.warm_ups + measured_rounds {
            self.is_warming_up = index < self.plan.warm_ups;
            round(self, index);
        }
    }

    /// Calls `measure` for every subject in each round, and starts each round with a different subject.
    pub fn take_turns<T>(&mut self, subjects: &mut [T], mut measure: impl FnMut(&mut Self, &mut T)) {
        for round in 0..self.plan.rounds as usize {
            for turn in 0..subjects.len() {
                measure(self, &mut subjects[(round + turn) % subjects.len()]);
            }
        }
    }

    /// Calls `prepare` for each broker and returns the results. If it fails, records the error for the benchmark `row`.
    pub fn prepare_each<T>(
        &mut self,
        row: &str,
        brokers: Vec<Broker>,
        mut prepare: impl FnMut(&Self, Broker) -> Result<T, MeasureError>,
    ) -> Vec<T> {
        let prepare_or_record = |broker| prepare(self, broker).map_err(|e| self.record(row, broker, Err(e))).ok();
        brokers.into_iter().filter_map(prepare_or_record).collect()
    }

    /// Records the samples of a successful measurement, or the error of a failed one.
    pub fn record(&mut self, row: &str, subject: impl Into<Subject>, result: Result<Samples, MeasureError>) {
        let subject = subject.into();
        match result {
            Ok(_) if self.is_warming_up => {}
            Ok(samples) => {
                let values =
                    samples.iter().map(|(metric, value)| format!("{} {}", report::cell(&[*value]), metric.heading()));
                eprintln!("bench: {subject}, {row}: {}", values.collect::<Vec<_>>().join(", "));
                self.update(|results| {
                    samples.iter().for_each(|(metric, value)| results.add(row, subject, *metric, *value))
                });
            }
            Err(error) => self.record_failure(format!("{subject}, {row}: {error}")),
        }
    }

    /// Records a failed measurement and prints its description to stderr.
    pub fn record_failure(&mut self, text: String) {
        eprintln!("bench: {text}");
        // The results page is published, so it must not contain local paths.
        let text = text.replace(&format!("{}/", self.tools.root().display()), "");
        self.update(|results| results.failures.push(text));
    }

    /// Changes the results of the current section and stores them, so that an interrupted run keeps its measurements.
    fn update(&mut self, change: impl FnOnce(&mut Results)) {
        let name = self.section.data_file();
        let index = self.results.iter().position(|(file, _)| *file == name).unwrap_or_else(|| {
            self.results.push((name, Results::default()));
            self.results.len() - 1
        });
        change(&mut self.results[index].1);
        let Some(dir) = &self.out else { return };
        let mut data = DataFile::new(&self.machine, self.plan.rounds, &self.versions);
        data.add_results(&self.results[index].1, &self.goals(name));
        if let Err(error) = data.write(dir, name) {
            eprintln!("bench: cannot store the results in {}: {error}", dir.display());
        }
    }

    /// Returns the goals of the selected sections whose results are in `data_file`.
    fn goals(&self, data_file: &str) -> Vec<Goal> {
        self.sections.iter().copied().filter(|section| section.data_file() == data_file).flat_map(goals).collect()
    }

    /// Returns the number of measurements that have failed.
    pub fn failure_count(&self) -> usize {
        self.results.iter().map(|(_, results)| results.failures.len()).sum()
    }

    /// Returns all results as Markdown.
    pub fn report(&self) -> String {
        let files = self.results.iter().map(|(name, results)| report::markdown(name, results, &self.goals(name)));
        report::header(&self.machine, &self.versions) + &files.collect::<String>()
    }

    /// Returns the brokers of a section that compares Chronik builds: the selected ones among `configurations`, and the
    /// previous build if there is one.
    pub fn builds(&self, configurations: &[Broker]) -> Vec<Broker> {
        let selected = configurations.iter().copied().filter(|broker| self.brokers.contains(broker));
        selected.chain(self.tools.has_previous().then_some(Broker::ChronikPrevious)).collect()
    }

    /// Returns the selected brokers rotated by `round`, so that each round starts with a different broker.
    pub fn broker_order(&self, round: u32) -> Vec<Broker> {
        let mut order = self.brokers.clone();
        let count = order.len().max(1);
        order.rotate_left(round as usize % count);
        order
    }
}
