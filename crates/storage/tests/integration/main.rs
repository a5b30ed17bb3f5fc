//! Tests of the partition log.

mod common;
mod compaction;
mod crash;
mod deletion;
mod follower;
mod formats;
mod fuzz_regressions;
mod journal;
mod lookups;
mod lost_files;
mod mutations;
mod producers;
mod random_operations;
mod recovery;
mod repair;
mod replicas;
mod resume;
mod segments;
mod transactions;
