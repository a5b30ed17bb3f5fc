//! The groups of benchmarks that `--sections` selects, one per module. Each adds its results to the run and stops every
//! process that it started.

pub mod cluster;
pub mod commits;
pub mod fetches;
pub mod footprint;
pub mod latency;
pub mod limits;
pub mod load;
pub mod partitions;
pub mod producers;
pub mod scale;
pub mod slow_disk;
pub mod start;
pub mod sustained;
pub mod tls;
pub mod topics;
pub mod transactions;
pub mod wide_consumer;
pub mod window;

use std::time::Instant;

use crate::bench::Bench;
use crate::plan::Section;

/// Sections that share their brokers, and the function that runs the selected ones.
type Runner = (&'static [Section], fn(&mut Bench));

const RUNNERS: [Runner; 18] = [
    (&producers::SECTIONS, producers::run),
    (&[Section::SlowDisk], slow_disk::run),
    (&[Section::WideConsumer], wide_consumer::run),
    (&[Section::Tls], tls::run),
    (&[Section::Footprint], footprint::run),
    (&[Section::Scale], scale::run),
    (&[Section::Limits, Section::Window, Section::Commits, Section::Fetches], load::run),
    (&[Section::Start], start::run),
    (&[Section::Partitions], partitions::run),
    (&[Section::Topics], topics::run),
    (&[Section::Many], topics::run_many),
    (&[Section::Cluster], cluster::run),
    (&[Section::Transactions], transactions::run),
    (&[Section::Sustained], sustained::run),
    (&[Section::SustainedCluster], sustained::run),
    (&[Section::OfferedLoad], sustained::run),
    (&[Section::Background], sustained::run),
    (&[Section::PowerLoss], sustained::run),
];

/// Runs the groups of benchmarks that `--sections` selects. A failed measurement is recorded and does not stop the run.
pub fn run(bench: &mut Bench) {
    for (sections, run_sections) in RUNNERS {
        let selected: Vec<_> = sections.iter().copied().filter(|section| bench.is_selected(*section)).collect();
        if let Some(first) = selected.first() {
            let start = Instant::now();
            bench.section = *first;
            run_sections(bench);
            eprintln!("bench: the sections {selected:?} took {} s", start.elapsed().as_secs());
        }
    }
}
