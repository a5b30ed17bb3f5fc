//! A consumer's fetch session (KIP-227), and the check that it withholds no records (invariant D16).

use chronik_protocol::messages::fetch_response::PartitionData;

use super::Client;
use super::records::{LARGE_FETCH_BYTES, SMALL_FETCH_BYTES, fetch_request, first_partition, has_records, send_fetch};

/// A session with one partition. The default value requests a new session.
#[derive(Default)]
pub(super) struct FetchSession {
    id: i32,
    epoch: i32,
    /// The fetch offset that the broker has stored.
    offset: i64,
    /// Whether a fetch without a session has returned records since the last request of the session.
    expects_records: bool,
}

impl FetchSession {
    /// Fetches like [`send_fetch`]. After any error, the next fetch starts a new session.
    pub(super) async fn fetch(
        &mut self,
        client: &mut Client,
        partition: i32,
        offset: i64,
        max_wait_ms: i32,
    ) -> Option<PartitionData> {
        let previous = std::mem::take(self);
        let max_bytes = [SMALL_FETCH_BYTES, LARGE_FETCH_BYTES][client.run.below(2) as usize];
        let (mut request, version) = fetch_request(&client.run, partition, offset, max_bytes);
        if previous.id != 0 && previous.offset == offset {
            request.topics.clear();
        }
        let request = request.with_session_id(previous.id).with_session_epoch(previous.epoch);
        let response = client.call(&request.with_max_wait_ms(max_wait_ms), version).await?;
        let id = response.session_id;
        let data = first_partition(response).unwrap_or_default();
        if id == 0 || data.error_code != 0 {
            return Some(data);
        }
        let is_behind = !has_records(&data) && offset < client.run.history.lock().records.end(partition);
        let expects_records = is_behind && has_records(&send_fetch(client, partition, offset, 0).await?);
        if previous.expects_records && expects_records {
            client.run.report(Err(format!(
                "D16: a fetch session omits offset {offset} of partition {partition}, which other fetches return"
            )));
        }
        *self = FetchSession { id, epoch: previous.epoch + 1, offset, expects_records };
        Some(data)
    }
}
