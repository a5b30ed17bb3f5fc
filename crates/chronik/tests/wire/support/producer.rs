//! Obtains producer IDs for idempotent producer tests.

use std::time::{Duration, Instant};

use crate::support::conn::{Conn, WireError};
use crate::support::errors::{COORDINATOR_LOAD_IN_PROGRESS, NONE};
use crate::support::requests::{INIT_PRODUCER_ID, init_producer_id};
use crate::support::responses;

/// Obtains a new producer ID with epoch 0. Retries while the broker responds with `COORDINATOR_LOAD_IN_PROGRESS`, up to
/// the connection's timeout.
///
/// # Errors
///
/// Returns [`WireError::Rejected`] if InitProducerId fails, or the errors of [`Conn::call`].
pub fn new_id(conn: &mut Conn) -> Result<i64, WireError> {
    let deadline = Instant::now() + conn.timeout;
    loop {
        let body = conn.call(INIT_PRODUCER_ID, 4, &init_producer_id(4, None, 60_000, (-1, -1)))?;
        match responses::init_producer_id(4, &body)? {
            (NONE, id, 0) => return Ok(id),
            (COORDINATOR_LOAD_IN_PROGRESS, ..) if Instant::now() < deadline => {
                std::thread::sleep(Duration::from_millis(10))
            }
            (error, ..) => return Err(WireError::Rejected(error)),
        }
    }
}
