//! Tests of the metadata image and the controller.

mod acls;
mod balance;
mod broker_histories;
mod budgets;
mod common;
mod decisions;
mod delegation_tokens;
mod duties;
mod entries;
mod features;
mod offsets;
mod quorum;
mod quotas;
mod random_operations;
mod reassignments;
mod records;
mod removal;
mod replacements;
mod roles;
mod scram;
mod sessions;
mod snapshots;
mod system_topics;
mod timeline;
mod unclean_recovery;
mod upgrades;
