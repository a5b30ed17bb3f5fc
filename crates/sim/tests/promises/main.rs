//! What brokers promise, in a simulated world. One program: each has whole brokers in it, and takes long to build.

mod client;
mod consumer;
mod member;
mod three;

mod administration;
mod cluster;
mod consumer_groups;
mod disk_failures;
mod first_moments;
mod full_disk;
mod groups;
mod hangs;
mod lost_files;
mod named_often;
mod regressions;
mod replicas;
mod stalled;
mod threads;
mod versions;
mod waiting_fetches;
