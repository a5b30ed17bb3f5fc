//! The groups of benchmarks that `--sections` selects, one per module. Each adds its results to the run and stops every
//! process that it started.

pub mod cluster;
pub mod commits;
pub mod fetches;
pub mod latency;
pub mod limits;
pub mod load;
pub mod partitions;
pub mod produce;
pub mod start;
pub mod topics;
pub mod transactions;
pub mod window;

use crate::bench::Bench;
use crate::plan::Section;

/// Runs the groups of benchmarks that `--sections` selects. A failed measurement is recorded and does not stop the run.
pub fn run(bench: &mut Bench) {
    let under_load =
        [Section::Limits, Section::Produce, Section::Latency, Section::Window, Section::Commits, Section::Fetches];
    if under_load.into_iter().any(|section| bench.is_selected(section)) {
        load::run(bench);
    }
    for (section, measure) in [
        (Section::Start, start::run as fn(&mut Bench)),
        (Section::Partitions, partitions::run),
        (Section::Topics, topics::run),
        (Section::Many, topics::run_many),
        (Section::Cluster, cluster::run),
        (Section::Transactions, transactions::run),
    ] {
        if bench.is_selected(section) {
            measure(bench);
        }
    }
}
