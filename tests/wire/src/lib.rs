//! A minimal Kafka protocol client and a harness for end-to-end tests of the `chronik` binary.
//!
//! The crate has its own encoder ([`enc::Enc`]), decoder ([`dec::Dec`]), record batch builder ([`batch::Batch`]),
//! request builders and response parsers, so that a bug in the broker's codec cannot hide itself. [`broker::Broker`]
//! starts a broker process, and [`conn::Conn`] exchanges frames with it. The library does not depend on any Chronik
//! crate and does not decide which response is correct; the tests do.
//!
//! # Examples
//!
//! ```
//! use chronik_wire_tests::batch::{Batch, parse_batches};
//!
//! let bytes = Batch::one(b"hello").encode();
//! let batches = parse_batches(&bytes).unwrap();
//! assert_eq!(batches[0].values, [b"hello".to_vec()]);
//! ```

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
