//! A small, fast RNG for random choices that must be reproducible from a seed.

use rand::{RngCore, SeedableRng};
use rand_xoshiro::SplitMix64;

/// The simulated disk's RNG. Unlike `rand`'s default generator and distributions, its sequence is the same in every
/// version of the library, so a seed that exposed a bug keeps reproducing it.
#[derive(Clone, Debug)]
pub(super) struct Rng(SplitMix64);

impl Rng {
    pub(super) fn new(seed: u64) -> Self {
        Rng(SplitMix64::seed_from_u64(seed))
    }

    pub(super) fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a number in `0..bound`, or 0 if `bound` is 0.
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.next() % bound }
    }

    pub(super) fn next_bool(&mut self) -> bool {
        self.next() & 1 == 1
    }
}
