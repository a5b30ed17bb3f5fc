//! End-to-end tests of the `chronik` binary, through its command line and the Kafka protocol. Cargo builds the binary
//! before it runs these tests. Set `CHRONIK_BIN` to test a different binary.

mod bad_input;
mod cli;
mod cluster;
mod protocol;
mod support;
