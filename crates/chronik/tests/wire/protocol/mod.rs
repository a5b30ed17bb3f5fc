//! Protocol-level tests with well-formed requests: ordering, long polling, size limits, fetch sessions, topic IDs,
//! idempotence, offset lookup and authorization.
//!
//! The tests start their own brokers. Set `CHRONIK_WIRE_BOOTSTRAP` to run them against Apache Kafka.

mod acls;
mod attacks;
mod authorization;
mod client;
mod consume;
mod edge_cases;
mod group_limits;
mod group_offsets;
mod limits;
mod metrics;
mod offsets;
mod produce;
mod quotas;
mod system_topics;
mod topics;
mod transactions;
mod trust;
mod versions;
