//! Tests of whole brokers in the simulator.

mod random;
mod scenarios;
mod seeds;
