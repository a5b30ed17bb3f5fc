//! A shared random number generator, seeded by the operating system or with a fixed seed.

use std::sync::Arc;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngCore, SeedableRng};
use uuid::Uuid;

/// A thread-safe RNG whose clones share state. The same seed and the same sequence of calls produce the same values.
#[derive(Clone)]
pub struct Random(Arc<Mutex<StdRng>>);

impl Random {
    /// Creates a deterministic RNG for tests and simulations.
    pub fn from_seed(seed: u64) -> Self {
        Random(Arc::new(Mutex::new(StdRng::seed_from_u64(seed))))
    }

    /// Creates an RNG that is seeded by the operating system.
    pub fn from_os() -> Self {
        Random(Arc::new(Mutex::new(StdRng::from_os_rng())))
    }

    /// Returns a uniformly distributed `u64`.
    pub fn next_u64(&self) -> u64 {
        self.0.lock().next_u64()
    }

    /// Returns `count` random bytes. Every bit is random, unlike in a UUID, which has fixed version and variant bits.
    pub fn bytes(&self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        self.0.lock().fill_bytes(&mut bytes);
        bytes
    }

    /// Returns a random (version 4) UUID. Like Kafka's `Uuid.randomUuid`, it never returns a reserved ID (0 or 1) or an
    /// ID whose base64 form starts with a dash.
    pub fn uuid(&self) -> Uuid {
        loop {
            let mut bytes = [0; 16];
            self.0.lock().fill_bytes(&mut bytes);
            let id = uuid::Builder::from_random_bytes(bytes).into_uuid();
            // A first byte in 0xf8..=0xfb encodes as a leading '-' in base64, which command-line tools would parse as a
            // flag.
            if id.as_bytes()[0] & 0xfc != 0xf8 {
                return id;
            }
        }
    }
}
