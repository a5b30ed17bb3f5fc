//! An empty placeholder library. The package exists only to pin, in `Cargo.toml`, the Kafka clients whose test suites
//! `cargo xtask compat` runs.
