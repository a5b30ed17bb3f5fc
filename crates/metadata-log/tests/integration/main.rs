//! Tests of the metadata log and the controller task.

mod common;
mod conformance;
mod controller;
mod leadership;
mod local;
mod queues;
mod raft;
mod transactions;
