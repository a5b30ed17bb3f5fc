//! Requests that another node decides, because the controller is there: as bytes, in the order in which they were made.
//!
//! MessagePack with the names of fields, so that nodes of neighbouring versions understand each other.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_env::net::BoxFuture;
use chronik_metadata::error::HeartbeatError;
use chronik_metadata::request::{BrokerHeartbeat, HeartbeatResponse, Request, Response};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::handle::{Asker, ControllerHandle, SubmitError};
use crate::log::{Leader, MetadataLog};

/// How long an answer is waited for, or this node's image to have what it tells of.
const PATIENCE: Duration = Duration::from_secs(20);

/// Requests of one kind do not wait for those of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Answered once they are committed.
    Decisions,
    /// Answered at once.
    Heartbeats,
}

/// The way to the controllers of other nodes.
pub trait Forward: Send + Sync + 'static {
    /// Sends a request now, when called: it arrives after all that were sent there before in its lane, or is lost with them. The future
    /// has the answer, or [`SubmitError::NotController`] where the request was certainly not sent, and else
    /// [`SubmitError::OutcomeUnknown`].
    fn forward(&self, to: BrokerId, lane: Lane, request: Bytes) -> BoxFuture<'static, Result<Bytes, SubmitError>>;
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Asked {
    Submit {
        /// Of the controller that is asked; `None` by a node that is no member yet, and knows none.
        epoch: Option<LeaderEpoch>,
        request: Request,
    },
    Heartbeat(BrokerHeartbeat),
    /// See [`ControllerHandle::members`].
    Members,
}

/// What the controller answers.
#[derive(Serialize, Deserialize)]
pub(crate) struct Answered<T> {
    /// Of the controller's image then: whoever asked answers once its own has as much.
    offset: Offset,
    pub outcome: Result<T, SubmitError>,
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    rmp_serde::to_vec_named(value).expect("everything here can be written").into()
}

/// Values within values that are taken from another node. Requests have a third of it; what goes deeper would use up the stack.
const MAX_DEPTH: usize = 64;

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, rmp_serde::decode::Error> {
    let mut decoder = rmp_serde::Deserializer::from_read_ref(bytes);
    decoder.set_max_depth(MAX_DEPTH);
    T::deserialize(&mut decoder)
}

/// Asks the controller on another node. `T` is what it answers to such a request. Once `asked` leads no longer nobody waits for it.
pub(crate) async fn ask<T: DeserializeOwned>(
    answer: BoxFuture<'static, Result<Bytes, SubmitError>>,
    asked: Leader,
    log: Arc<dyn MetadataLog>,
) -> Result<T, SubmitError> {
    let mut leader = log.subscribe_leader();
    let answer = tokio::select! {
        biased;
        answer = answer => answer?,
        _ = leader.wait_for(|leader| leader.epoch != asked.epoch) => return Err(SubmitError::OutcomeUnknown),
        () = sleep(PATIENCE) => return Err(SubmitError::OutcomeUnknown),
    };
    let Answered { offset, outcome } = decode(&answer).map_err(|error| {
        tracing::warn!(%error, "the controller's answer cannot be read");
        SubmitError::OutcomeUnknown
    })?;
    // An error means that the log is gone: nobody reads from it any more.
    match timeout(PATIENCE, log.subscribe().wait_for(|image| image.offset() >= offset)).await {
        Ok(_) => outcome,
        Err(_) => Err(SubmitError::OutcomeUnknown),
    }
}

impl Asked {
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    pub fn lane(&self) -> Lane {
        match self {
            Asked::Submit { .. } => Lane::Decisions,
            Asked::Heartbeat(_) | Asked::Members => Lane::Heartbeats,
        }
    }
}

impl ControllerHandle {
    /// Takes a request of another node, after all that were taken before, and answers it as [`Forward::forward`] has it. `None`: it makes
    /// no sense here.
    pub fn serve(&self, request: &[u8]) -> Option<BoxFuture<'static, Bytes>> {
        let asked = decode(request).inspect_err(|error| {
            tracing::warn!(%error, "a request of another node cannot be read");
        });
        let log = Arc::clone(self.log());
        match asked.ok()? {
            // A node becomes the controller by leading the log, not by saying so.
            Asked::Submit { request: Request::Activate(_), .. } => None,
            Asked::Submit { epoch, request } => {
                let queued = self.send(request, Asker::Other { epoch });
                Some(Box::pin(async move {
                    let outcome: Result<Response, SubmitError> = queued.await.map_err(|error| match error {
                        // That is the end of this node, and not of the one that asks.
                        SubmitError::Failed { .. } if log.has_failed() => SubmitError::NotController,
                        error => error,
                    });
                    encode(&Answered { offset: log.image().offset(), outcome })
                }))
            }
            Asked::Members => {
                let controller = self.clone();
                Some(Box::pin(
                    async move { encode(&Answered { offset: -1, outcome: controller.members_here().await }) },
                ))
            }
            Asked::Heartbeat(heartbeat) => {
                let controller = self.clone();
                Some(Box::pin(async move {
                    let outcome: Result<Result<HeartbeatResponse, HeartbeatError>, SubmitError> =
                        controller.heartbeat_here(heartbeat).await;
                    encode(&Answered { offset: -1, outcome })
                }))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_metadata::request::{AsCoordinator, RemoveGroups};

    use super::*;

    fn nested(depth: usize) -> Bytes {
        let innermost = RemoveGroups { group_ids: vec!["g".to_owned()], only_without_offsets: false };
        let wrap = |request, _| {
            let request = Box::new(request);
            Request::AsCoordinator(AsCoordinator { broker_id: 1, since: 0, is_answered_early: false, request })
        };
        let request = (0..depth).fold(Request::RemoveGroups(innermost), wrap);
        Asked::Submit { epoch: Some(1), request }.encode()
    }

    #[test]
    fn a_request_within_many_others_is_refused_before_it_uses_up_the_stack() {
        assert!(decode::<Asked>(&nested(1)).is_ok());
        assert!(decode::<Asked>(&nested(100)).is_err());
    }
}
