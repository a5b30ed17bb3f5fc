//! Tests of the real and the simulated environment.

mod disk_conformance;
mod real;
mod sim_disk;
