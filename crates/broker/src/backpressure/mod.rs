//! Broker-wide limits on the memory used by requests and responses. When a limit is reached, connections stop reading
//! or starting requests until memory is released.

mod requests;
mod responses;

pub(crate) use requests::RequestMemory;
pub(crate) use responses::{FetchReservation, ResponseMemory};
