//! Sends this broker's transaction operations to the controller (`docs/decisions/transactions.md`).
//!
//! An operation is sent immediately if few requests are in flight. Otherwise it waits and shares the next request,
//! which becomes one metadata log entry. The rules are in `chronik_coordinator::transaction`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use chronik_coordinator::transaction::can_extend;
use chronik_env::task::Tasks;
use chronik_metadata::Image;
use chronik_metadata::error::TransactionError;
use chronik_metadata::request::{Receipt, TransactionOperation, TransactionResult, Transactions};
use chronik_metadata_log::{ControllerHandle, SubmitError};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

/// The maximum time that an operation waits for its result, including retries.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before an operation is sent again if no controller has accepted it.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
const MAX_REQUESTS_IN_FLIGHT: usize = 4;
const MAX_QUEUED_OPERATIONS: usize = 16_384;
/// The estimated size in bytes up to which operations share a request. A larger operation is sent by itself.
const MAX_REQUEST_BYTES: usize = 128 << 10;

type Submitted = (TransactionOperation, Option<Receipt>);
type Reply = oneshot::Sender<Result<TransactionResult, SubmitError>>;

/// The client through which handlers and partition leaders reach the transaction coordinator.
pub(crate) struct TransactionClient {
    tasks: Arc<dyn Tasks>,
    controller: ControllerHandle,
    queue: Arc<Mutex<Queue>>,
}

#[derive(Default)]
struct Queue {
    operations: VecDeque<(Submitted, Reply)>,
    /// The number of tasks that send the queued operations. Each has at most one request in flight.
    senders: usize,
}

impl TransactionClient {
    pub(crate) fn new(tasks: Arc<dyn Tasks>, controller: ControllerHandle) -> Self {
        TransactionClient { tasks, controller, queue: Arc::default() }
    }

    /// Runs an operation on the active controller. It is repeated until a deadline if there is no controller, if the
    /// entry is full, or if it must wait for the markers of earlier transactions.
    ///
    /// # Errors
    ///
    /// Returns [`SubmitError`] if the operation was not committed or its outcome is unknown.
    pub(crate) async fn submit(
        &self,
        operation: TransactionOperation,
        receipt: Option<Receipt>,
    ) -> Result<TransactionResult, SubmitError> {
        let deadline = Instant::now() + OPERATION_TIMEOUT;
        let mut images = self.controller.subscribe();
        loop {
            images.mark_unchanged();
            let response = timeout_at(deadline, self.enqueue((operation.clone(), receipt))).await;
            let result = response.ok().and_then(Result::ok).unwrap_or(Err(SubmitError::OutcomeUnknown));
            let can_retry = async {
                match &result {
                    Ok(Err(TransactionError::EntryFull)) => true,
                    Ok(Err(TransactionError::AwaitsMarkers)) => {
                        let partitions = match &operation {
                            TransactionOperation::AddPartitions { partitions, .. } => &partitions[..],
                            _ => &[],
                        };
                        let state_allows = |image: &Arc<Image>| {
                            let state = operation.transactional_id().and_then(|id| image.transactional_id(id));
                            state.is_none_or(|state| can_extend(state, partitions))
                        };
                        // An unchanged image may be older than the one that the controller used.
                        let has_changed = images.changed().await.is_ok();
                        has_changed && images.wait_for(state_allows).await.is_ok()
                    }
                    Err(SubmitError::Busy | SubmitError::NotController) => {
                        sleep(RETRY_BACKOFF).await;
                        true
                    }
                    _ => false,
                }
            };
            let is_retried = timeout_at(deadline, can_retry).await.unwrap_or(false);
            if !is_retried || Instant::now() >= deadline {
                return result;
            }
        }
    }

    /// Waits until the local image has every change that was committed before the call. Returns `false` if a majority
    /// of the voters does not confirm that.
    pub(crate) async fn confirm_image(&self) -> bool {
        let is_standalone = self.controller.image().quorum().next().is_none();
        is_standalone || self.controller.catch_up().await.is_ok()
    }

    fn enqueue(&self, operation: Submitted) -> oneshot::Receiver<Result<TransactionResult, SubmitError>> {
        let (reply, response) = oneshot::channel();
        let mut queue = self.queue.lock();
        if queue.operations.len() >= MAX_QUEUED_OPERATIONS {
            // The send cannot fail, because this function still owns the receiver.
            let _ = reply.send(Err(SubmitError::Busy));
            return response;
        }
        queue.operations.push_back((operation, reply));
        if queue.senders < MAX_REQUESTS_IN_FLIGHT {
            queue.senders += 1;
            drop(queue);
            self.tasks.spawn_control(Box::pin(send_queued(self.controller.clone(), self.queue.clone())));
        }
        response
    }
}

impl Queue {
    /// Takes the operations for one request. If there are none, returns `None`, and the sending task must exit.
    fn next_request(&mut self) -> Option<(Vec<Submitted>, Vec<Reply>)> {
        let mut operations = Vec::new();
        let mut replies = Vec::new();
        let mut bytes = 0;
        while let Some((operation, reply)) = self.operations.pop_front() {
            // The client may have retried an abandoned operation and continued, so it must not run late.
            if reply.is_closed() {
                continue;
            }
            bytes += estimated_bytes(&operation.0);
            if bytes > MAX_REQUEST_BYTES && !operations.is_empty() {
                self.operations.push_front((operation, reply));
                break;
            }
            operations.push(operation);
            replies.push(reply);
        }
        if operations.is_empty() {
            self.senders -= 1;
            return None;
        }
        Some((operations, replies))
    }
}

async fn send_queued(controller: ControllerHandle, queue: Arc<Mutex<Queue>>) {
    loop {
        let Some((operations, replies)) = queue.lock().next_request() else { return };
        let results: Vec<_> = match controller.transactions(Transactions { operations }).await {
            Ok(results) => results.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error); replies.len()],
        };
        for (reply, result) in replies.into_iter().zip(results) {
            // The receiver is dropped if the operation has timed out.
            let _ = reply.send(result);
        }
    }
}

fn estimated_bytes(operation: &TransactionOperation) -> usize {
    const OPERATION_BYTES: usize = 256;
    const PARTITION_BYTES: usize = 64;
    let contents = match operation {
        TransactionOperation::AddPartitions { partitions, .. } => partitions.len() * PARTITION_BYTES,
        TransactionOperation::AddGroup { group_id, .. } => group_id.len(),
        TransactionOperation::StageOffsets(request) => {
            let offsets = request.topics.iter().flat_map(|(_, offsets)| offsets);
            request.group_id.len() + offsets.map(|offset| PARTITION_BYTES + offset.metadata.len()).sum::<usize>()
        }
        TransactionOperation::ReportMarkers(markers) => markers.len() * PARTITION_BYTES,
        TransactionOperation::Init(_) | TransactionOperation::End { .. } | TransactionOperation::Abort { .. } => 0,
    };
    OPERATION_BYTES + operation.transactional_id().map_or(0, str::len) + contents
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_operations_share_a_request_unless_they_are_abandoned_or_too_large() {
        let mut queue = Queue { senders: 1, ..Queue::default() };
        let mut responses = Vec::new();
        for length in [1, 2, 3, MAX_REQUEST_BYTES, 4] {
            let (reply, response) = oneshot::channel();
            let abort = TransactionOperation::Abort { transactional_id: "x".repeat(length), producer: None };
            queue.operations.push_back(((abort, None), reply));
            responses.push(response);
        }
        drop(responses.remove(1));
        let requests: Vec<Vec<usize>> = std::iter::from_fn(|| queue.next_request())
            .map(|(operations, _)| {
                operations.iter().filter_map(|(abort, _)| abort.transactional_id()).map(str::len).collect()
            })
            .collect();
        assert_eq!(requests, [vec![1, 3], vec![MAX_REQUEST_BYTES], vec![4]]);
        assert_eq!(queue.senders, 0);
    }
}
