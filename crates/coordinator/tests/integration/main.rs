//! Tests of the classic and consumer group protocols, and of the transaction coordinator.

mod classic;
mod common;
mod consumer;
mod consumer_fixture;
mod consumer_histories;
mod migration;
mod random_histories;
mod reasons;
mod transaction_fixture;
mod transaction_histories;
mod transactions;
