//! The fuzz targets, one per module.

mod authentication;
mod backup;
mod config;
mod frame;
mod journal;
mod message;
mod metadata;
mod metadata_log;
mod peer;
mod records;
mod request;
mod response;
mod storage;

/// A fuzz target for one kind of input.
pub struct Target {
    /// The name that selects this target in `cargo xtask fuzz`.
    pub name: &'static str,
    /// Runs one input. A bug shows as a panic, an abort or a hang.
    pub run: fn(&[u8]),
    /// Returns small seed inputs for the fuzzer to mutate. The result is deterministic.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Maximum input length for libFuzzer, in bytes.
    pub max_len: usize,
}

/// All fuzz targets, in execution order.
pub const TARGETS: &[Target] = &[
    Target { name: "frame", run: frame::run, seeds: frame::seeds, max_len: 4096 },
    Target { name: "request", run: request::run, seeds: request::seeds, max_len: 4096 },
    Target { name: "response", run: response::run, seeds: response::seeds, max_len: 4096 },
    Target { name: "message", run: message::run, seeds: message::seeds, max_len: 4096 },
    Target { name: "records", run: records::run, seeds: records::seeds, max_len: 4096 },
    Target { name: "storage", run: storage::run, seeds: storage::seeds, max_len: 4096 },
    Target { name: "journal", run: journal::run, seeds: journal::seeds, max_len: 4096 },
    Target { name: "metadata", run: metadata::run, seeds: metadata::seeds, max_len: 4096 },
    Target { name: "metadata_log", run: metadata_log::run, seeds: metadata_log::seeds, max_len: 4096 },
    Target { name: "peer", run: peer::run, seeds: peer::seeds, max_len: 1024 },
    Target { name: "config", run: config::run, seeds: config::seeds, max_len: 1024 },
    Target { name: "authentication", run: authentication::run, seeds: authentication::seeds, max_len: 1024 },
    Target { name: "backup", run: backup::run, seeds: backup::seeds, max_len: 4096 },
];

/// Splits off the first `N` bytes, which select what the target does with the rest of the input. Short inputs are
/// padded with zeros.
fn split_control<const N: usize>(input: &[u8]) -> ([u8; N], &[u8]) {
    let mut head = [0; N];
    let (prefix, rest) = input.split_at(N.min(input.len()));
    head[..prefix.len()].copy_from_slice(prefix);
    (head, rest)
}
