//! A minimal Kafka protocol client, and a harness that starts broker processes.
//!
//! The client has its own encoder, decoder, record batch builder, request builders and response parsers. It must not
//! use any Chronik crate, so that a bug in the broker's codec cannot hide itself.

pub mod api;
pub mod batch;
pub mod broker;
pub mod codec;
pub mod conn;
pub mod dec;
pub mod enc;
pub mod errors;
pub mod producer;
pub mod requests;
pub mod responses;
