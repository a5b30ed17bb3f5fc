//! Forwards requests, in order, to the active controller on another node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_env::net::BoxFuture;
use chronik_metadata::arrival::Arrival;
use chronik_metadata::cluster_time::ClockReport;
use chronik_metadata::request::{BrokerHeartbeat, Request, Response};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::handle::{ControllerHandle, RequestOrigin, SubmitError, UrgentMessage};
use crate::lane::Lane;
use crate::log::{LeaderInfo, MetadataLog};
use crate::msgpack::{decode, encode};

/// The maximum time to wait for the controller's response, and then again for the local metadata image to catch up with
/// it.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(20);

/// The transport for sending requests to the controller on another node.
pub trait Forward: Send + Sync + 'static {
    /// Sends a request to node `to` at the time of the call, not when the future is first polled. Requests to the same
    /// node on the same `lane` (an ordered channel) arrive in order, or are lost together.
    ///
    /// The future resolves to the encoded response. It fails with [`SubmitError::NotController`] if the request was
    /// definitely not sent, and otherwise with [`SubmitError::OutcomeUnknown`].
    fn forward(&self, to: BrokerId, lane: Lane, request: Bytes) -> BoxFuture<'static, Result<Bytes, SubmitError>>;
}

/// A request from another node to the active controller.
#[derive(Serialize, Deserialize)]
pub(crate) enum ForwardedRequest {
    Submit {
        /// The epoch of the controller that the request is intended for. `None` if the sender is a joining node, which
        /// does not know the epoch.
        epoch: Option<LeaderEpoch>,
        request: Request,
        /// See [`ControllerHandle::for_client`].
        #[serde(skip_serializing_if = "Option::is_none")]
        arrival: Option<Arrival>,
        /// The sender, unless it is a voter. See [`MetadataLog::expedite`].
        #[serde(skip_serializing_if = "Option::is_none")]
        observer: Option<BrokerId>,
    },
    Heartbeat(BrokerHeartbeat),
    /// A query for the quorum members' progress. See [`ControllerHandle::members`].
    Members,
    /// See [`ControllerHandle::exchange_time`].
    Time(ClockReport),
}

/// The controller's response to a forwarded request.
#[derive(Serialize, Deserialize)]
pub(crate) struct ForwardedResponse<T> {
    /// The offset of the controller's metadata image at the time of the response, or -1 if it is irrelevant. The
    /// forwarding node waits for its own image to reach this offset before it responds.
    offset: Offset,
    pub result: Result<T, SubmitError>,
}

/// Waits for the response to a forwarded request, and then for the local metadata image to reflect it.
///
/// Returns [`SubmitError::OutcomeUnknown`] if either wait times out, or if the leader epoch changes from that of
/// `target` before the response arrives.
pub(crate) async fn await_response<T: DeserializeOwned>(
    response: BoxFuture<'static, Result<Bytes, SubmitError>>,
    target: LeaderInfo,
    log: Arc<dyn MetadataLog>,
) -> Result<T, SubmitError> {
    let mut leader = log.subscribe_leader();
    let response = tokio::select! {
        biased;
        response = response => response?,
        _ = leader.wait_for(|leader| leader.epoch != target.epoch) => return Err(SubmitError::OutcomeUnknown),
        () = sleep(FORWARD_TIMEOUT) => return Err(SubmitError::OutcomeUnknown),
    };
    let ForwardedResponse { offset, result } = decode(&response).map_err(|error| {
        tracing::warn!(%error, "cannot decode the controller's response to a forwarded request; the outcome of the request is unknown");
        SubmitError::OutcomeUnknown
    })?;
    // An error from `wait_for` is ignored. It means that the log has been dropped, so its metadata image is no longer
    // read.
    match timeout(FORWARD_TIMEOUT, log.subscribe().wait_for(|image| image.offset() >= offset)).await {
        Ok(_) => result,
        Err(_) => Err(SubmitError::OutcomeUnknown),
    }
}

impl ForwardedRequest {
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    pub fn lane(&self) -> Lane {
        match self {
            ForwardedRequest::Submit { request, .. } => Lane::of(request),
            ForwardedRequest::Heartbeat(_) | ForwardedRequest::Members | ForwardedRequest::Time(_) => Lane::Heartbeats,
        }
    }
}

impl ControllerHandle {
    /// Handles a request forwarded by another node. A request that changes metadata is queued during this call, so the
    /// controller receives such requests in arrival order.
    ///
    /// The future resolves to the encoded response, which [`Forward::forward`] returns on the sending node. Returns
    /// `None` if the request is malformed or is not allowed from another node.
    pub fn serve(&self, request: &[u8]) -> Option<BoxFuture<'static, Bytes>> {
        let decoded = decode(request).inspect_err(|error| {
            tracing::warn!(%error, "cannot decode a request forwarded by another node; rejecting it");
        });
        let log = Arc::clone(self.log());
        match decoded.ok()? {
            // Only winning an election makes a node the controller, so an `Activate` request from another node is
            // rejected.
            ForwardedRequest::Submit { request: Request::Activate(_), .. } => None,
            ForwardedRequest::Submit { epoch, request, arrival, observer } => {
                let queued = self.send(request, RequestOrigin::Remote { epoch }, arrival, None);
                // The observer then flushes the request's entry at the same time as the voters.
                if let Some(observer) = observer {
                    log.expedite(observer);
                }
                Some(Box::pin(async move {
                    let result: Result<Response, SubmitError> = queued.await.map_err(|error| match error {
                        // This node's own metadata log has failed, so the sender must retry with the next
                        // controller.
                        SubmitError::Failed { .. } if log.has_failed() => SubmitError::NotController,
                        error => error,
                    });
                    // A slow request can outlast the effect of the first call.
                    if let Some(observer) = observer {
                        log.expedite(observer);
                    }
                    encode(&ForwardedResponse { offset: log.image().offset(), result })
                }))
            }
            ForwardedRequest::Members => {
                Some(self.serve_urgent(|reply| UrgentMessage::Members { reply, is_forwarded: true }))
            }
            ForwardedRequest::Time(report) => {
                Some(self.serve_urgent(move |reply| UrgentMessage::Time { report, reply, is_forwarded: true }))
            }
            ForwardedRequest::Heartbeat(heartbeat) => {
                Some(self.serve_urgent(move |reply| UrgentMessage::Heartbeat { heartbeat, reply, is_forwarded: true }))
            }
        }
    }

    fn serve_urgent<T: Serialize + Send + 'static>(
        &self,
        message: impl FnOnce(oneshot::Sender<Result<T, SubmitError>>) -> UrgentMessage + Send + 'static,
    ) -> BoxFuture<'static, Bytes> {
        let controller = self.clone();
        Box::pin(async move {
            let result = controller.send_urgent(message).await;
            encode(&ForwardedResponse { offset: Offset::UNKNOWN, result })
        })
    }
}

#[cfg(test)]
mod tests {
    use chronik_metadata::request::{HeartbeatResponse, ReportDiskSpace, UnreachableBroker};
    use chronik_protocol::types::BrokerId;

    use super::*;

    #[test]
    fn disk_reports_and_withheld_moves_have_a_pinned_encoding() {
        let bytes = b"\x89\xa9broker_id\x01\xacbroker_epoch\x02\xafmetadata_offset\x03\xabtotal_bytes\x04\
            \xacusable_bytes\x05\xa9log_bytes\x06\xacgrowth_bytes\x00\
            \xa7leading\x91\x94\xc4\x100123456789abcdef\x07\x08\x09\xa7lagging\x90";
        let report: ReportDiskSpace = decode(bytes).expect("the report is valid");
        assert_eq!((report.leading[0].2, &encode(&report)[..]), (8, &bytes[..]));

        let bytes = b"\x87\xa9member_id\x01\xa7node_id\x02\xa7log_end\x03\xaccaught_up_ms\x04\xa7applied\xc0\
            \xabfingerprint\xc0\xa8withheld\x83\xa9no_broker\x05\xa4rack\x06\xaadisk_space\x07";
        let member: crate::MemberState = decode(bytes).expect("the state is valid");
        assert_eq!(encode(&member), bytes[..]);
        assert!(encode(&crate::MemberState { silent_ms: Some(8), ..member }).ends_with(b"\xa9silent_ms\x08"));
    }

    #[test]
    fn heartbeats_have_a_pinned_encoding() {
        let request = b"\x8a\xa9broker_id\x01\xacbroker_epoch\x02\xafmetadata_offset\x03\xaawant_fence\xc2\
            \xaewant_shut_down\xc2\xabfingerprint\xc0\xa4disk\xa8Writable\xacsync_latency\x82\xacsustained_ms\x00\
            \xa7peak_ms\x04\xafsupported_level\x05\xb3unreachable_brokers\x91\x82\xa2id\x06\xabis_resolved\xc3";
        let heartbeat: BrokerHeartbeat = decode(request).expect("the heartbeat is valid");
        assert_eq!(heartbeat.unreachable_brokers, [UnreachableBroker { id: BrokerId(6), is_resolved: true }]);
        assert_eq!(encode(&heartbeat), request[..]);

        let bytes = b"\x88\xacis_caught_up\xc3\xb1wants_disk_report\xc3\xafnext_controller\x02\
            \xa9is_fenced\xc2\xb0should_shut_down\xc2\xb4majority_fingerprint\xc0\
            \xb2is_fenced_for_disk\xc2\xaeis_unreachable\xc3";
        let response: HeartbeatResponse = decode(bytes).expect("the response is valid");
        assert!(response.is_unreachable);
        assert_eq!(encode(&response), bytes[..]);
    }
}
