//! The Kafka APIs: their definitions, their handlers, and the dispatch of requests.

pub(crate) mod dispatch;

pub(crate) mod handlers;
