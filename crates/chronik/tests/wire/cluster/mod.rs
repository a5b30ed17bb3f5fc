//! End-to-end tests of multi-node clusters: metadata consistency, replication and recovery while nodes are killed,
//! paused or wiped.

mod backup;
mod client;
mod command_line;
mod consistency;
mod followers;
mod growth;
mod lost_nodes;
mod metadata;
mod metrics;
mod min_isr;
pub mod nodes;
mod open_files;
mod operations;
mod outages;
mod placement;
mod reassignment_commands;
mod reassignments;
mod rejoining;
mod repair;
mod replicas;
mod secured;
mod system_topics;
mod worst_case;
