//! Broker-wide limits on file descriptors and on the memory used by requests and responses. When a memory limit is
//! reached, connections stop reading or starting requests until memory is released.

mod descriptors;
mod requests;
mod responses;

pub(crate) use descriptors::{connection_budget, log_budget};
pub(crate) use requests::{RequestMemory, Turn};
pub(crate) use responses::{FetchReservation, ResponseMemory};
