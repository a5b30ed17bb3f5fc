//! Several nodes that share one metadata log: what one acknowledges all of them know, whoever is killed, halted or emptied meanwhile.

mod agreement;
mod client;
mod command_line;
mod growth;
mod mending;
mod metadata;
mod metrics;
mod nodes;
mod operations;
mod outages;
mod placement;
mod reassignments;
mod replicas;
mod secured;
mod too_few;
