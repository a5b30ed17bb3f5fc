//! Delivers Raft messages to a member that the sender cannot connect to (`docs/decisions/quorum.md`).
//!
//! A member that receives nothing from a leader sends Poll requests to the voters. A voter that has no connection to
//! that member puts its messages into a mailbox, and returns them in the responses. A broker without a controller
//! listener always polls (`docs/decisions/quorum.md`).

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use chronik_config::HostPort;
use chronik_env::net::BoxFuture;
use chronik_metadata::record::QuorumMember;
use chronik_metadata_log::membership::DiscoveryInfo;
use chronik_metadata_log::{LocalLog, MetadataLog};
use chronik_protocol::Uuid;
use chronik_protocol::peer::{self, PeerRequestType};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};

use super::link::QueuedRequest;
use super::{MAX_NODES, Peers, TrafficClass};

/// Interval at which a follower checks whether it must poll.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Number of consecutive checks without contact from a leader after which a follower polls.
const CHECKS_UNTIL_POLLING: u32 = 3;
/// Maximum time that a Poll request waits for a message. It is longer than the Raft heartbeat interval.
const MAX_POLL_WAIT: Duration = Duration::from_millis(500);
/// Time without a Poll request after which a mailbox and its messages are dropped.
const MAILBOX_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of messages in a mailbox. Further messages are dropped, and Raft resends them.
const MAX_MAILBOX_MESSAGES: usize = 1024;
/// Size of a Poll response, in bytes, at which no more messages are added to it.
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// How long this node polls another node before it warns that it is unreachable.
const WARNING_DELAY: Duration = Duration::from_secs(3);

/// The state of both sides of polling.
#[derive(Default)]
pub(super) struct Polling {
    /// Whether this node has no listener for Raft messages, so that polling is normal and never ends.
    is_permanent: bool,
    /// The mailboxes of the nodes that poll this node, by directory ID.
    mailboxes: Mutex<BTreeMap<Uuid, Mailbox>>,
    /// Whether another node has sent a Raft message over its own connection since the last check.
    pub(super) was_contacted: AtomicBool,
    /// The addresses for which a polling task is running.
    addresses: Mutex<BTreeSet<HostPort>>,
    /// The directory IDs of the polled nodes. A node with several addresses is polled at only one, because snapshot
    /// chunks must arrive in order.
    nodes: Mutex<HashSet<Uuid>>,
}

struct Mailbox {
    sender: mpsc::Sender<QueuedRequest>,
    receiver: Arc<tokio::sync::Mutex<mpsc::Receiver<QueuedRequest>>>,
    polled_at: Instant,
}

impl Polling {
    pub(super) fn new(is_permanent: bool) -> Self {
        Polling { is_permanent, ..Polling::default() }
    }

    /// Returns the mailbox of the node with the given directory ID, or `None` if that node is not polling.
    pub(super) fn mailbox(&self, directory_id: Uuid) -> Option<mpsc::Sender<QueuedRequest>> {
        self.live_mailboxes().get(&directory_id).map(|mailbox| mailbox.sender.clone())
    }

    /// Handles a Poll request, whose body is the sender's directory ID. The response is empty if no message arrives in
    /// time.
    pub(super) fn serve(&self, body: &[u8]) -> Result<BoxFuture<'static, Bytes>, String> {
        let directory_id = Uuid::from_slice(body).map_err(|_| "received a malformed Poll request")?;
        let mut mailboxes = self.live_mailboxes();
        if mailboxes.len() >= MAX_NODES && !mailboxes.contains_key(&directory_id) {
            return Err(format!("more than {MAX_NODES} nodes are polling this node for Raft messages"));
        }
        let mailbox = mailboxes.entry(directory_id).or_insert_with(|| {
            let (sender, receiver) = mpsc::channel(MAX_MAILBOX_MESSAGES);
            Mailbox { sender, receiver: Arc::new(receiver.into()), polled_at: Instant::now() }
        });
        mailbox.polled_at = Instant::now();
        let receiver = mailbox.receiver.clone();
        Ok(Box::pin(async move {
            let mut receiver = receiver.lock().await;
            let mut next = timeout(MAX_POLL_WAIT, receiver.recv()).await.ok().flatten();
            let mut response = BytesMut::new();
            while let Some(QueuedRequest { kind, body, reply, .. }) = next {
                peer::put_polled(&mut response, kind, &body);
                // The message counts as sent. If the response is lost, Raft resends the message.
                let _ = reply.send(Ok(Bytes::new()));
                next = (response.len() < MAX_RESPONSE_BYTES).then(|| receiver.try_recv().ok()).flatten();
            }
            response.freeze()
        }))
    }

    fn live_mailboxes(&self) -> parking_lot::MutexGuard<'_, BTreeMap<Uuid, Mailbox>> {
        let mut mailboxes = self.mailboxes.lock();
        mailboxes.retain(|_, mailbox| mailbox.polled_at.elapsed() < MAILBOX_TIMEOUT);
        mailboxes
    }
}

impl Peers {
    /// Polls all possible leaders and candidates whenever no leader contacts this node, until `log` stops.
    pub(super) async fn poll_while_unreachable(self: Arc<Self>, log: Arc<LocalLog>) {
        let mut leader = log.subscribe_leader();
        let mut silent_checks = 0u32;
        while leader.wait_for(|leader| !leader.is_active_leader).await.is_ok() && log.is_running() {
            sleep(CHECK_INTERVAL).await;
            // An observer starts no election, so it keeps reporting a leader that has stopped contacting it.
            let has_contact =
                self.polling.was_contacted.swap(false, Ordering::Relaxed) && log.leader().controller.is_some();
            silent_checks = if has_contact { 0 } else { silent_checks.saturating_add(1) };
            if silent_checks < CHECKS_UNTIL_POLLING && !self.polling.is_permanent {
                continue;
            }
            let image = log.image();
            let voters = image.quorum().filter(|member| member.role == QuorumMember::VOTER);
            let reported = self.reported_addresses.lock().newest_voters(&self.cluster_id());
            for address in voters.map(|voter| self.address(voter)).chain(reported).chain(self.seeds.iter().cloned()) {
                if address.port != 0 && self.polling.addresses.lock().insert(address.clone()) {
                    self.env.tasks.spawn_control(Box::pin(self.clone().poll_address(address, log.clone())));
                }
            }
        }
    }

    async fn poll_address(self: Arc<Self>, address: HostPort, log: Arc<LocalLog>) {
        // Discovery also records the node's member ID and the voters that it knows.
        let other = self.discover(std::slice::from_ref(&address)).await.pop().and_then(|(_, info)| info);
        let own = self.discovery_info.borrow().clone();
        if let Some((own, other)) = own.zip(other)
            && own.cluster_id == other.cluster_id
            && own.directory_id != other.directory_id
            && self.polling.nodes.lock().insert(other.directory_id)
        {
            self.poll_until_empty(&address, &own, &log).await;
            self.polling.nodes.lock().remove(&other.directory_id);
        }
        self.polling.addresses.lock().remove(&address);
    }

    /// Polls the node at `address` for as long as it has messages for this node, or until it fails if polling is
    /// permanent.
    async fn poll_until_empty(&self, address: &HostPort, own: &DiscoveryInfo, log: &LocalLog) {
        let body = Bytes::copy_from_slice(own.directory_id.as_bytes());
        let mut warn_at = (!self.polling.is_permanent).then(|| Instant::now() + WARNING_DELAY);
        let poll = || self.send_request(address.clone(), TrafficClass::Polls, PeerRequestType::Poll, body.clone());
        while log.is_running()
            && let Ok(Ok(mut response)) = poll().await
            && (!response.is_empty() || self.polling.is_permanent)
        {
            while let Some((kind, message)) = peer::take_polled(&mut response) {
                if let Err(reason) = self.receive(kind, message) {
                    debug!(node = %address, "dropping a polled Raft message: {reason}");
                }
            }
            if warn_at.take_if(|at| *at <= Instant::now()).is_some() {
                let (host, port) = &own.address;
                warn!(node = %address,
                    "the other node cannot connect to this node at {host}:{port}, so this node polls it for metadata. \
                     This node cannot become the controller, and followers may be unable to fetch from it. Check DNS, \
                     firewalls and advertised.listeners");
            }
        }
    }
}
