//! Assembles a node, starts and stops it, and runs its periodic tasks.

pub(crate) mod start;

mod maintenance;

mod clock;
