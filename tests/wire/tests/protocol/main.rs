//! Ordinary behaviour, byte by byte: order, silence, waiting, limits, sessions, ids, idempotence, offsets by time.
//!
//! Runs against brokers it starts, or with `CHRONIK_WIRE_BOOTSTRAP` set against Apache Kafka.

mod acls;
mod attacks;
mod client;
mod consume;
mod group_offsets;
mod offsets;
mod produce;
mod quotas;
mod rights;
mod topics;
mod versions;
