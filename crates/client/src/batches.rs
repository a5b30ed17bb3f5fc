//! Splits the records of a Fetch response into batches, and recognizes those of aborted transactions (KIP-98).

use bytes::Bytes;
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::messages::fetch_response::AbortedTransaction;

/// One record batch of a Fetch response.
#[derive(Clone, Debug)]
pub struct FetchedBatch {
    /// The header. Its CRC has not been checked.
    pub header: BatchHeader,
    /// The data after the header.
    pub body: Bytes,
    /// Whether a consumer receives the records. It does not for a control batch or an aborted transaction.
    pub is_visible: bool,
}

/// Returns the complete batches in `bytes`. `aborted` lists the aborted transactions that overlap them.
pub(crate) fn split(mut bytes: Bytes, mut aborted: Vec<AbortedTransaction>) -> Result<Vec<FetchedBatch>, String> {
    aborted.sort_by_key(|a| std::cmp::Reverse(a.first_offset));
    // These producers have an aborted transaction that has started but whose abort marker has not been read yet.
    let mut aborted_producers: Vec<i64> = Vec::new();
    let mut batches = Vec::new();
    while let Some(header) = BatchHeader::parse(&bytes) {
        let size = header.size().ok_or("invalid record batch length")?;
        // The broker may truncate the last batch of a response at the size limit.
        if bytes.len() < size {
            break;
        }
        while aborted.last().is_some_and(|a| a.first_offset <= header.last_offset().0) {
            aborted_producers.extend(aborted.pop().map(|a| a.producer_id));
        }
        if header.is_control() {
            aborted_producers.retain(|producer| *producer != header.producer_id);
        }
        let is_aborted = header.is_transactional() && aborted_producers.contains(&header.producer_id);
        let body = bytes.split_to(size).slice(HEADER_LEN..);
        batches.push(FetchedBatch { header, body, is_visible: !header.is_control() && !is_aborted });
    }
    Ok(batches)
}
