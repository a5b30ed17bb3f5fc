//! The connection and principal that a request came from.

use std::any::Any;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use chronik_metadata::arrival::Arrival;
use chronik_metadata_log::ReadMark;
use chronik_protocol::batch::BatchHeader;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{Offset, PartitionKey};
use chronik_security::Principal;
use parking_lot::Mutex;

/// The maximum number of partitions for which a connection remembers a rejected batch.
const MAX_SEQUENCE_GAPS: usize = 4096;

/// The addresses, listener and authenticated identity of a client connection.
#[derive(Clone)]
pub(crate) struct Origin {
    pub(crate) peer: SocketAddr,
    /// The local address that the client connected to.
    pub(crate) local: SocketAddr,
    /// The authenticated principal, or the anonymous principal if the connection is unauthenticated.
    pub(crate) principal: Arc<Principal>,
    /// Whether the client authenticated with a delegation token.
    pub(crate) is_delegated: bool,
    /// This node's own principal on the listener. It is set only for TLS connections to an inter-node listener, and is
    /// used to recognize other nodes by their certificates.
    pub(crate) own_principal: Option<Arc<Principal>>,
    /// Index of the listener in the broker configuration.
    pub(crate) listener: usize,
    /// Whether the listener is one of `controller.listener.names`.
    pub(crate) is_controller_listener: bool,
    /// Connection ID, unique within this broker process.
    pub(crate) connection_id: u64,
    /// This node's roles before the request reached its socket.
    pub(crate) arrival: Arrival,
    /// A moment at which the whole request had been read. Pipelined requests share the confirmations that follow it.
    pub(crate) received: ReadMark,
    /// The metadata offset at which the connection was accepted or its last transaction request completed. Other
    /// requests do not advance it, because a client can pipeline an EndTxn behind them.
    pub(crate) sent_after: Arc<Mutex<Offset>>,
    /// Whether the handler of this connection's most recently started request is suspended and has not applied its
    /// changes yet. The next pipelined request must not start while this is set.
    pub(crate) has_pending_effects: Arc<AtomicBool>,
    /// The rejected batches that an idempotent producer on this connection has yet to send again.
    pub(crate) sequence_gaps: Arc<SequenceGaps>,
    /// The partition of this connection's latest restored write that was audited as successful.
    pub(crate) audited_restore: Arc<Mutex<Option<PartitionKey>>>,
    /// The state that the Fetch handler keeps between the requests of a client without a fetch session. Its type is
    /// private to that handler.
    pub(crate) last_fetch: Arc<Mutex<Option<Box<dyn Any + Send>>>>,
    /// Whether the client has sent a request that has not started yet. The connection polls its running request after
    /// it sets this flag, so a handler can wait for the flag without a waker.
    pub(crate) has_queued_request: Arc<AtomicBool>,
    pub(crate) freed_bytes: Arc<FreedBytes>,
}

impl Origin {
    /// Creates the client details (addresses, listener and principal) of a new connection. The principal is anonymous
    /// until the client authenticates.
    pub(crate) fn new(peer: SocketAddr, local: SocketAddr, listener: usize, connection_id: u64) -> Self {
        let principal = Arc::new(Principal::anonymous());
        Origin {
            peer,
            local,
            principal,
            is_delegated: false,
            own_principal: None,
            listener,
            is_controller_listener: false,
            connection_id,
            arrival: Arrival::BEFORE_START,
            received: ReadMark::NOW,
            sent_after: Arc::new(Mutex::new(Offset::UNKNOWN)),
            has_pending_effects: Arc::default(),
            sequence_gaps: Arc::default(),
            audited_restore: Arc::default(),
            last_fetch: Arc::default(),
            has_queued_request: Arc::default(),
            freed_bytes: Arc::default(),
        }
    }
}

/// The bytes of a connection's running requests that their handlers have freed. They no longer count toward
/// `queued.max.request.bytes`.
#[derive(Default)]
pub(crate) struct FreedBytes(AtomicUsize);

/// One request's part of [`FreedBytes`], which its handler keeps until it returns.
pub(crate) struct FreedGuard<'a>(&'a AtomicUsize, usize);

impl FreedBytes {
    pub(crate) fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn report(&self, bytes: usize) -> FreedGuard<'_> {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        FreedGuard(&self.0, bytes)
    }
}

impl Drop for FreedGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

/// Returns the key for per-host limits: an IPv4 address, or the /64 prefix of an IPv6 address, because a host can
/// change the low 64 bits at will (RFC 8981).
pub(crate) fn host_key(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip => ip,
    }
}

/// The partitions on which the latest batch of an idempotent producer was rejected with a retriable error.
///
/// A producer pipelines its batches, so the cause of the error can end between two of them, for example when this
/// broker becomes the leader. The later batches must get the same error. `OUT_OF_ORDER_SEQUENCE_NUMBER` would make
/// librdkafka raise its producer epoch and write its unacknowledged batches for other partitions a second time. If the
/// partition does not know the producer yet, the later batches would even be appended before the rejected one.
#[derive(Default)]
pub(crate) struct SequenceGaps(Mutex<BTreeMap<u64, (NextBatch, ErrorCode)>>);

/// The producer ID, producer epoch and base sequence number of the batch that follows a rejected one.
type NextBatch = (i64, i16, i32);

impl SequenceGaps {
    /// Remembers that the batch in `records` was rejected with `error`. `partition` is a hash of the topic and index.
    pub(crate) fn insert(&self, partition: u64, records: &[u8], error: ErrorCode) {
        let Some(header) = BatchHeader::parse(records).filter(BatchHeader::has_producer_id) else { return };
        let next = (header.producer_id, header.producer_epoch, header.last_sequence().checked_add(1).unwrap_or(0));
        let mut gaps = self.0.lock();
        if gaps.len() == MAX_SEQUENCE_GAPS {
            gaps.pop_first();
        }
        gaps.insert(partition, (next, error));
    }

    /// Forgets the partition's rejected batch, and returns its error if the batch in `records` directly follows it.
    pub(crate) fn take(&self, partition: impl FnOnce() -> u64, records: &[u8]) -> Option<ErrorCode> {
        let mut gaps = Some(self.0.lock()).filter(|gaps| !gaps.is_empty())?;
        let (next, error) = gaps.remove(&partition())?;
        let header = BatchHeader::parse(records)?;
        (next == (header.producer_id, header.producer_epoch, header.base_sequence)).then_some(error)
    }
}
