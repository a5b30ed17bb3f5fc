//! Produce requests whose records are appended and that wait for their `acks` requirement, like Kafka's
//! `DelayedProduce` purgatory.

use std::collections::VecDeque;

use chronik_protocol::types::Offset;
use chronik_replication::Acks;
use tokio::sync::oneshot;

use super::ProduceError;

pub(super) type AckResult = Result<(), ProduceError>;

/// The waiting produce requests of one partition. `acks=1` and `acks=all` have separate queues, so that `acks=1`
/// requests do not wait for replication.
#[derive(Default)]
pub(super) struct DelayedProduces {
    for_leader: VecDeque<DelayedProduce>,
    for_all: VecDeque<DelayedProduce>,
}

struct DelayedProduce {
    /// The offset after the request's last record. Each queue is sorted by this offset.
    end: Offset,
    done: oneshot::Sender<AckResult>,
}

impl DelayedProduces {
    /// Adds a waiting request. The returned receiver completes when all records below `end` are acknowledged or the
    /// request fails.
    pub(super) fn wait(&mut self, acks: Acks, end: Offset) -> oneshot::Receiver<AckResult> {
        let (done, receiver) = oneshot::channel();
        let queue = if acks == Acks::All { &mut self.for_all } else { &mut self.for_leader };
        let at = queue.partition_point(|delayed| delayed.end <= end);
        queue.insert(at, DelayedProduce { end, done });
        receiver
    }

    /// Completes the requests for which `is_ready` returns true, each with the result of `check` for its `acks` level.
    pub(super) fn complete(&mut self, is_ready: impl Fn(Acks, Offset) -> bool, check: impl Fn(Acks) -> AckResult) {
        for (acks, queue) in [(Acks::Leader, &mut self.for_leader), (Acks::All, &mut self.for_all)] {
            let ready_count = queue.partition_point(|delayed| is_ready(acks, delayed.end));
            for delayed in queue.drain(..ready_count) {
                // The receiver is dropped if the client has disconnected.
                let _ = delayed.done.send(check(acks));
            }
        }
    }

    /// Fails all waiting requests with `error`.
    pub(super) fn fail_all(&mut self, error: &ProduceError) {
        for delayed in self.for_leader.drain(..).chain(self.for_all.drain(..)) {
            let _ = delayed.done.send(Err(error.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acks_1_completes_without_waiting_for_replication() {
        let mut produces = DelayedProduces::default();
        let mut waiting = [(Acks::All, 2), (Acks::Leader, 3), (Acks::Leader, 1), (Acks::All, 1)]
            .map(|(acks, end)| produces.wait(acks, Offset(end)));
        let mut completed = |produces: &mut DelayedProduces, flushed: Offset, high_watermark: Offset| {
            produces.complete(|acks, end| end <= if acks == Acks::All { high_watermark } else { flushed }, |_| Ok(()));
            waiting.each_mut().map(|receiver| receiver.try_recv().is_ok())
        };
        assert_eq!(completed(&mut produces, Offset(0), Offset(0)), [false; 4]);
        assert_eq!(completed(&mut produces, Offset(3), Offset(0)), [false, true, true, false]);
        assert_eq!(completed(&mut produces, Offset(3), Offset(1)), [false, false, false, true]);
        assert_eq!(completed(&mut produces, Offset(3), Offset(2)), [true, false, false, false]);
    }
}
