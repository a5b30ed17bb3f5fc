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
pub mod window;
