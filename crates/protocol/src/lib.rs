//! Kafka's wire protocol and record format: request decoding, response encoding, record batches, compression and error
//! codes.
//!
//! This crate does no I/O, keeps no broker state and makes no policy decisions. Request decoding and batch validation
//! limit their memory usage, so they are safe for untrusted input.
//!
//! - [`api`] lists the supported APIs and their versions.
//! - [`messages`] has the generated types of requests, responses and record formats.
//! - [`frame`] is the broker's side of a connection, and [`request`] is the client's side.
//! - [`batch::BatchHeader`], [`builder::BatchBuilder`] and [`records`] read and write record batches, and [`validate`]
//!   checks produced batches. [`marker`] has the batches that end transactions.
//! - [`types`] has the types for offsets, leader epochs, broker IDs, partition indexes and topic names.
//! - [`error::ErrorCode`] lists Kafka's error codes.
//! - [`peer`] is the framing of Chronik's internal node-to-node requests.
//!
//! # Examples
//!
//! Build a record batch, validate it as a partition leader does, and read its records:
//!
//! ```
//! use chronik_protocol::builder::BatchBuilder;
//! use chronik_protocol::records::{self, Limits};
//! use chronik_protocol::validate::{ProduceRules, validate};
//!
//! let now_ms = 1_700_000_000_000;
//! let mut builder = BatchBuilder::new();
//! builder.push(now_ms, Some(b"key"), Some(b"value"), &[]);
//! let batch = validate(&builder.build()?, &ProduceRules::default(), now_ms)?;
//!
//! let record = records::iterate(&batch.header, &batch.body, Limits::NONE)?.next().unwrap()?;
//! assert_eq!(record.value.unwrap(), "value");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod api;
pub mod batch;
pub mod builder;
pub mod clean_offset;
mod codec;
pub mod compression;
pub mod error;
pub mod fault_injection;
pub mod frame;
pub mod id;
pub mod marker;
pub mod messages;
pub mod min_isr;
pub mod peer;
pub mod records;
pub mod replica_image;
pub mod request;
pub mod restore;
pub mod rng;
pub mod types;
pub mod validate;

pub use codec::{Decodable, Encodable, ProtoError, RawBytes, StrBytes, Writer};
pub use uuid::Uuid;

/// The maximum length in bytes of a string in a request or a response.
pub const MAX_STRING_BYTES: usize = i16::MAX as usize;
