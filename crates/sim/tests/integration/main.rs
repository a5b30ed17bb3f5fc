//! Tests of whole brokers in the simulator.

mod histories;
mod quorums;
mod replay;
mod scenarios;
mod seeds;
