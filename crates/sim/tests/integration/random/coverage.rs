//! Reports which rare branches the simulations reached. The broker logs when it takes such a branch, so each `info!`,
//! `warn!` and `error!` statement stands for one.

use std::fs;
use std::path::Path;

use chronik_sim::LogSites;

/// The code that the faults are meant to exercise, relative to the repository.
const DIRECTORIES: [&str; 7] = [
    "crates/broker/src/log_dir",
    "crates/broker/src/cluster/lifecycle",
    "crates/broker/src/partitions",
    "crates/broker/src/cluster/peers",
    "crates/broker/src/cluster/replication",
    "crates/broker/src/server/start",
    "crates/metadata-log/src",
];
/// The number of seeds below which a branch is listed as rarely reached.
const RARE_SEEDS: u64 = 10;
/// The file and the message of each log statement that the default seeds must reach.
const REQUIRED: [(&str, &str); 4] = [
    ("crates/storage/src/walk.rs", "resumed recovery inside a segment"),
    ("crates/storage/src/recovery_flush.rs", "not rewriting the batches that the replay has flushed"),
    ("crates/storage/src/journal/log.rs", "the log is busy and bypasses the journal"),
    ("crates/broker/src/partitions/partition/sync.rs", "delaying the fsync of a busy log"),
];

/// Asserts that the seeds reached the write and recovery paths that depend on the load.
pub fn assert_required(reached: &LogSites) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for (file, message) in REQUIRED {
        let source = fs::read_to_string(root.join(file)).expect("the source file should exist");
        let index = source.lines().position(|line| line.contains(message)).expect("the statement should exist");
        let seeds = reached.get(&(file, index as u32 + 1)).copied().unwrap_or(0);
        println!("{seeds} seeds reached {file}: {message}");
        assert!(seeds > 0, "no seed reached {file}: {message}");
    }
}

/// Prints the log statements that few or no seeds reached. `reached` has the number of seeds for each statement.
pub fn print(reached: &LogSites) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut sites = Vec::new();
    DIRECTORIES.iter().for_each(|directory| collect(&root, directory, &mut sites));
    let seeds =
        |file: &str, line| reached.iter().find(|(site, _)| **site == (file, line)).map_or(0, |(_, seeds)| *seeds);
    let mut sites: Vec<_> =
        sites.iter().map(|(file, line, message)| (seeds(file, *line), file, line, message)).collect();
    sites.sort();
    for (seeds, file, line, message) in sites.iter().take_while(|site| site.0 < RARE_SEEDS) {
        println!("{seeds} seeds reached {file}:{line}: {message}");
    }
    println!("reached {} of {} log statements", sites.iter().filter(|site| site.0 > 0).count(), sites.len());
}

/// Adds the file, line and start of the message of each log statement in `path`.
fn collect(root: &Path, path: &str, sites: &mut Vec<(String, u32, String)>) {
    let Ok(source) = fs::read_to_string(root.join(path)) else {
        for entry in fs::read_dir(root.join(path)).expect("the source directory should exist").flatten() {
            collect(root, &format!("{path}/{}", entry.file_name().display()), sites);
        }
        return;
    };
    for (at, _) in ["info!(", "warn!(", "error!("].into_iter().flat_map(|name| source.match_indices(name)) {
        let message = source[at..].split('"').nth(1).and_then(|text| text.lines().next()).unwrap_or_default();
        sites.push((path.to_owned(), 1 + source[..at].matches('\n').count() as u32, message.to_owned()));
    }
}
