//! Tests of the classic and consumer group protocols.

mod classic;
mod common;
mod consumer;
mod consumer_fixture;
mod consumer_histories;
mod migration;
mod random_histories;
