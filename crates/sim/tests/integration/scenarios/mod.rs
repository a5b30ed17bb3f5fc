//! Scripted tests of the broker's guarantees, run in the simulator.

mod client;
mod consumer;
mod member;
mod three_nodes;

mod administration;
mod bootstrap;
mod cluster;
mod consumer_groups;
mod damaged_replicas;
mod disk_failures;
mod duplicate_entries;
mod elections;
mod epoch_exhaustion;
mod full_disk;
mod gray_failures;
mod group_limits;
mod groups;
mod hangs;
mod lost_files;
mod lost_metadata;
mod offsets_and_clocks;
mod peer_fuzzing;
mod peers;
mod readiness;
mod reconciler;
mod regressions;
mod replicas;
mod roles;
mod stalled;
mod threads;
mod tombstones;
mod transactions;
mod upgrades;
mod versions;
mod waiting_fetches;
