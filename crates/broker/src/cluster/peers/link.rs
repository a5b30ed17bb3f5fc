//! A connection to another node that is opened on demand and reopened after it is lost.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use chronik_config::HostPort;
use chronik_env::net::Stream;
use chronik_metadata_log::membership::DiscoveryInfo;
use chronik_metadata_log::{ControllerOptions, SubmitError};
use chronik_protocol::Uuid;
use chronik_protocol::peer::{self, PeerRequest, PeerRequestType};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt, WriteHalf};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};
use tracing::{debug, warn};

use super::dialer::Dialer;
use super::exits::PortEvidence;
use super::{Peers, TrafficClass};

/// Maximum number of requests waiting to be sent, except to the controller. Further requests fail immediately.
const MAX_QUEUED: usize = 1024;
/// Size of the connection's output buffer, in bytes, at which no more queued requests are added to it.
const MAX_BUFFERED: usize = 1 << 20;
/// Backoff after a failed connection attempt. Requests fail immediately during the backoff.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(50);

/// A request waiting to be sent on a link, with the channel for its response.
pub(super) struct QueuedRequest {
    pub cluster_id: String,
    pub kind: PeerRequestType,
    pub body: Bytes,
    /// Channel for the response. It receives [`SubmitError::NotController`] if the request was definitely not sent, and
    /// [`SubmitError::OutcomeUnknown`] if the request may have been sent but no response arrived.
    pub reply: oneshot::Sender<Result<Bytes, SubmitError>>,
}

/// The state that all links to one address share.
#[derive(Default)]
pub(super) struct AddressStatus {
    /// The signal for all links to reconnect, sent if a request on one of them times out. It is needed because a TCP
    /// connection can stay stalled long after a network partition has healed.
    lost: watch::Sender<()>,
    pub port: Mutex<PortEvidence>,
    /// The directory ID of the node that the Raft link is connected to, or `None` if it has no working connection.
    pub connected_to: Mutex<Option<Uuid>>,
}

/// Handle to the task that owns the connection. Dropping the handle stops the task.
pub(super) struct Link(mpsc::Sender<QueuedRequest>);

impl Link {
    /// Spawns the task that maintains a connection to the node at `address` for one class of traffic.
    pub fn new(peers: &Peers, address: HostPort, class: TrafficClass, status: Arc<AddressStatus>) -> Self {
        let capacity = match class {
            TrafficClass::ControllerRequests(_) => ControllerOptions::QUEUE_LIMIT,
            _ => MAX_QUEUED,
        };
        let (requests, inbox) = mpsc::channel(capacity);
        let task = LinkTask {
            peers: peers.weak_self.clone(),
            dialer: peers.controller_dialer.clone(),
            id: peers.env.random.next_u64(),
            connections: 0,
            address,
            class,
            status,
            last_warning: None,
            inbox,
        };
        peers.env.tasks.spawn_control(Box::pin(task.run()));
        Link(requests)
    }

    /// Queues a request. Requests are sent in order, and a lost connection fails all requests that are in flight or
    /// queued.
    pub fn send(&self, request: QueuedRequest) {
        if let Err(error) = self.0.try_send(request) {
            error.into_inner().fail(SubmitError::NotController);
        }
    }
}

impl QueuedRequest {
    fn fail(self, error: SubmitError) {
        // The caller may have stopped waiting for the response.
        let _ = self.reply.send(Err(error));
    }
}

struct LinkTask {
    peers: Weak<Peers>,
    dialer: Arc<Dialer>,
    /// Random ID that stays the same across reconnects. Each [`PeerRequest`] carries it together with a count of the
    /// connections opened so far, so the receiver can reject a request that arrives on a superseded connection.
    id: u64,
    connections: u64,
    address: HostPort,
    class: TrafficClass,
    status: Arc<AddressStatus>,
    /// The last connection error that was logged as a warning.
    last_warning: Option<String>,
    inbox: mpsc::Receiver<QueuedRequest>,
}

/// A request that is waiting for its response.
struct InFlightRequest {
    correlation_id: i32,
    sent_at: Instant,
    reply: oneshot::Sender<Result<Bytes, SubmitError>>,
}

impl LinkTask {
    /// Connects and sends queued requests until the `Link` is dropped.
    async fn run(mut self) {
        let mut not_before = Instant::now();
        while let Some(first) = self.inbox.recv().await {
            if Instant::now() < not_before {
                first.fail(SubmitError::NotController);
                continue;
            }
            let stream = self.dialer.connect(&self.address).await;
            self.status.port.lock().on_connect(stream.as_ref().err().map(io::Error::kind), Instant::now());
            match stream {
                Ok(stream) => {
                    // Unsent data is discarded on close, because a request that was reported as lost must not take
                    // effect later.
                    if let Err(error) = stream.discard_unsent_on_close() {
                        debug!(node = %self.address,
                            "cannot configure the socket to discard unsent data on close; if the connection drops, \
                             the other node may still receive requests that this node has already treated as failed: \
                             {error}");
                    }
                    self.connections += 1;
                    let close_reason = self.run_connection(stream, first).await;
                    debug!(node = %self.address, "inter-node connection closed: {close_reason}");
                }
                Err(error) => {
                    self.log_connect_error(error);
                    first.fail(SubmitError::NotController);
                    not_before = Instant::now() + RECONNECT_BACKOFF;
                }
            }
            // When the connection is lost, requests that are still queued fail too, because they may depend on an
            // earlier request that was lost.
            while let Ok(request) = self.inbox.try_recv() {
                request.fail(SubmitError::NotController);
            }
        }
    }

    /// Logs a connection error. A TLS or authentication error indicates a misconfiguration and is logged as a warning
    /// unless it repeats the previous warning. Other errors are logged at debug level.
    fn log_connect_error(&mut self, error: io::Error) {
        let node = &self.address;
        let reason = error.to_string();
        let is_persistent = matches!(error.kind(), io::ErrorKind::Other | io::ErrorKind::InvalidData);
        if is_persistent && self.last_warning.as_ref() != Some(&reason) {
            warn!(%node, "cannot establish an inter-node connection; check the TLS and SASL settings of both nodes: {reason}");
            self.last_warning = Some(reason);
        } else {
            debug!(%node, "cannot connect to node: {reason}");
        }
    }

    /// Sends requests and receives responses until the connection is lost, and returns the cause.
    async fn run_connection(&mut self, stream: Box<dyn Stream>, first: QueuedRequest) -> io::Error {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let mut output = BytesMut::new();
        let mut input = BytesMut::new();
        let mut in_flight = VecDeque::new();
        let mut last_id = 0;
        let link = self.id;
        let connection = self.connections;
        let mut push = |request: QueuedRequest, output: &mut BytesMut, in_flight: &mut VecDeque<InFlightRequest>| {
            let QueuedRequest { cluster_id, kind, body, reply } = request;
            last_id += 1;
            output.extend_from_slice(
                &PeerRequest { correlation_id: last_id, cluster_id, request_type: kind, link, connection, body }
                    .encode(),
            );
            in_flight.push_back(InFlightRequest { correlation_id: last_id, sent_at: Instant::now(), reply });
        };
        // A Raft connection starts with an announcement, because the other node's metadata may be too old to contain
        // this node's address. The response shows which node has accepted the connection.
        let (reply, mut announced) = oneshot::channel();
        let is_raft = self.class == TrafficClass::Raft;
        if let Some(own) = self.peers.upgrade().filter(|_| is_raft).and_then(|peers| peers.own_info()) {
            let cluster_id = first.cluster_id.clone();
            let kind = PeerRequestType::Discovery;
            push(QueuedRequest { cluster_id, kind, body: own.encode(), reply }, &mut output, &mut in_flight);
        }
        push(first, &mut output, &mut in_flight);
        let mut lost = self.status.lost.subscribe();
        let mut needs_flush = false;
        let mut responded_at = None;
        let close_reason: io::Error = loop {
            if is_raft && let Ok(Ok(response)) = announced.try_recv() {
                *self.status.connected_to.lock() = DiscoveryInfo::decode(&response).map(|info| info.directory_id);
            }
            let deadline = in_flight.front().map(|oldest| oldest.sent_at + self.class.request_timeout());
            tokio::select! {
                biased;
                read = reader.read_buf(&mut input) => match read {
                    Ok(0) => break io::ErrorKind::UnexpectedEof.into(),
                    Ok(_) => {
                        responded_at = Some(Instant::now());
                        self.status.port.lock().on_response();
                        if let Err(error) = dispatch_responses(&mut input, &mut in_flight) { break error }
                    }
                    Err(error) => break error,
                },
                written = write(&mut writer, &mut output, &mut needs_flush), if output.has_remaining() || needs_flush => {
                    if let Err(error) = written { break error }
                }
                request = self.inbox.recv(), if output.len() < MAX_BUFFERED => match request {
                    Some(request) => push(request, &mut output, &mut in_flight),
                    None => break io::ErrorKind::ConnectionAborted.into(),
                },
                _ = lost.changed() => break io::ErrorKind::ConnectionAborted.into(),
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    self.status.lost.send_replace(());
                    break io::ErrorKind::TimedOut.into();
                }
            }
        };
        if let Some(responded_at) = responded_at
            && matches!(close_reason.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
        {
            self.status.port.lock().on_closed_by_peer(responded_at, Instant::now());
        }
        if is_raft {
            *self.status.connected_to.lock() = None;
        }
        for InFlightRequest { reply, .. } in in_flight {
            let _ = reply.send(Err(SubmitError::OutcomeUnknown));
        }
        close_reason
    }
}

/// Writes part of `output` or, if `output` is empty, flushes the stream, because a TLS stream buffers data until it is
/// flushed. This function is cancellation safe.
async fn write(
    writer: &mut WriteHalf<Box<dyn Stream>>,
    output: &mut BytesMut,
    needs_flush: &mut bool,
) -> io::Result<()> {
    if output.has_remaining() {
        writer.write_buf(output).await?;
        *needs_flush = true;
    } else {
        writer.flush().await?;
        *needs_flush = false;
    }
    Ok(())
}

/// Completes an in-flight request for each full response in `input`. Responses arrive in request order.
fn dispatch_responses(input: &mut BytesMut, in_flight: &mut VecDeque<InFlightRequest>) -> io::Result<()> {
    while let Some((correlation_id, body)) = peer::take_response(input).map_err(io::Error::other)? {
        match in_flight.pop_front() {
            Some(request) if request.correlation_id == correlation_id => drop(request.reply.send(Ok(body))),
            _ => {
                return Err(io::Error::other(format!(
                    "received a response with unexpected correlation ID {correlation_id}"
                )));
            }
        }
    }
    Ok(())
}
