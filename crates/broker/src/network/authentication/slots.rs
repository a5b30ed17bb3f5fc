//! Bounds the memory of unauthenticated connections. A connection needs a slot from its first byte until it has
//! authenticated, and waits without any buffers if none is free (`docs/decisions/limits.md`).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::context::origin::host_key;

/// The node's memory per slot. A hostile client can fill about an eighth of this with a TLS message and a SASL frame.
const MEMORY_PER_SLOT_BYTES: u64 = 1 << 20;
const MIN_SLOTS: u64 = 256;
const MAX_SLOTS: u64 = 4096;

/// The slots for one class of connections. One IP address can use three quarters of them.
pub(crate) struct HandshakeSlots {
    free: Arc<Semaphore>,
    /// The last eighth of the slots. Each host can take only one, so a few hosts cannot make all others wait.
    reserve: Arc<Semaphore>,
    slots_per_host: usize,
    /// For each host, the number of its [`HandshakeSlot`] values and the unused part of its share.
    hosts: Mutex<BTreeMap<IpAddr, (usize, Share)>>,
    waiting: AtomicUsize,
}

/// The slots that one host may still take.
#[derive(Clone)]
struct Share {
    total: Arc<Semaphore>,
    reserve: Arc<Semaphore>,
}

/// A slot, or a place in the queue for one. Dropping it releases either.
pub(crate) struct HandshakeSlot {
    slots: Arc<HandshakeSlots>,
    host: IpAddr,
    /// The permits of the host and of the node, or `None` while the connection waits.
    permits: Option<[Option<OwnedSemaphorePermit>; 3]>,
}

impl HandshakeSlots {
    pub(crate) fn new(memory_bytes: Option<u64>) -> Arc<Self> {
        let slots = (memory_bytes.unwrap_or(u64::MAX) / MEMORY_PER_SLOT_BYTES).clamp(MIN_SLOTS, MAX_SLOTS) as usize;
        Arc::new(HandshakeSlots {
            free: Arc::new(Semaphore::new(slots - slots / 8)),
            reserve: Arc::new(Semaphore::new(slots / 8)),
            slots_per_host: slots / 4 * 3,
            hosts: Mutex::default(),
            waiting: AtomicUsize::new(0),
        })
    }

    /// Returns the number of connections that wait for a slot.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Waits for a slot. The connections of one address are served in order.
    pub(crate) async fn acquire(self: Arc<Self>, ip: IpAddr) -> HandshakeSlot {
        let host = host_key(ip);
        let share = {
            let mut hosts = self.hosts.lock();
            let (count, share) = hosts.entry(host).or_insert_with(|| {
                let total = Arc::new(Semaphore::new(self.slots_per_host));
                (0, Share { total, reserve: Arc::new(Semaphore::new(1)) })
            });
            *count += 1;
            share.clone()
        };
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let mut slot = HandshakeSlot { slots: self.clone(), host, permits: None };

        // The semaphores are never closed, so no call fails.
        let own = share.total.clone().acquire_owned().await.ok();
        let reserved = async {
            let turn = share.reserve.clone().acquire_owned().await.ok();
            (turn, self.reserve.clone().acquire_owned().await.ok())
        };
        let (turn, permit) = tokio::select! {
            biased;
            permit = self.free.clone().acquire_owned() => (None, permit.ok()),
            permits = reserved => permits,
        };
        slot.permits = Some([own, turn, permit]);
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        slot
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        if self.permits.is_none() {
            self.slots.waiting.fetch_sub(1, Ordering::Relaxed);
        }
        let mut hosts = self.slots.hosts.lock();
        match hosts.get_mut(&self.host) {
            Some((count, _)) if *count > 1 => *count -= 1,
            _ => drop(hosts.remove(&self.host)),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Duration, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_address_leaves_slots_for_others() {
        let slots = HandshakeSlots::new(Some(512 << 20));
        let acquire = |host: u8| timeout(Duration::from_secs(1), slots.clone().acquire(IpAddr::from([10, 0, 0, host])));
        let mut taken = Vec::new();
        for (host, total) in [(1, 384), (2, 449), (3, 450)] {
            while let Ok(slot) = acquire(host).await {
                taken.push(slot);
            }
            assert_eq!(taken.len(), total);
        }
        let first = acquire(4).await.expect("a reserved slot should be free");
        let (second, ()) = tokio::join!(acquire(4), async move { drop(first) });
        taken.push(second.expect("the reserved slot should pass to the next connection"));

        drop(taken.swap_remove(0));
        assert!(acquire(1).await.is_ok());
        drop(taken);
        assert_eq!((slots.waiting(), slots.hosts.lock().len()), (0, 0));
    }
}
