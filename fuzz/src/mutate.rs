//! A deterministic input mutator for runs without libFuzzer. The same RNG seed produces the same inputs.

/// A deterministic, non-cryptographic random number generator.
#[derive(Clone, Debug)]
pub struct Rng(chronik_protocol::rng::Rng);

impl Rng {
    /// Creates a generator from `seed`.
    pub fn new(seed: u64) -> Self {
        Rng(chronik_protocol::rng::Rng(seed))
    }

    /// Returns the next random 64-bit value.
    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a random value in `0..bound`, or 0 if `bound` is 0.
    pub fn below(&mut self, bound: usize) -> usize {
        match bound {
            0 => 0,
            _ => (self.next_u64() % bound as u64) as usize,
        }
    }
}

/// Boundary values that often expose bugs in lengths, counts and offsets.
const BOUNDARY_VALUES: &[i64] = &[
    0,
    1,
    -1,
    2,
    -2,
    0x7f,
    0x80,
    0xff,
    0x7fff,
    0x8000,
    0xffff,
    i32::MAX as i64,
    i32::MAX as i64 + 1,
    i32::MIN as i64,
    u32::MAX as i64,
    i64::MAX,
    i64::MIN,
];

/// Maximum length of a mutated input in bytes.
const MAX_LEN: usize = 16 * 1024;

/// Returns a copy of a random seed input with one to eight mutations, which may splice in part of another seed.
///
/// # Panics
///
/// Panics if `seeds` is empty.
pub fn mutate(rng: &mut Rng, seeds: &[Vec<u8>]) -> Vec<u8> {
    let mut input = seeds[rng.below(seeds.len())].clone();
    for _ in 0..=rng.below(8) {
        apply_mutation(rng, &mut input, seeds);
    }
    input.truncate(MAX_LEN);
    input
}

fn apply_mutation(rng: &mut Rng, input: &mut Vec<u8>, seeds: &[Vec<u8>]) {
    let at = rng.below(input.len() + 1);
    match rng.below(9) {
        0 | 1 if at < input.len() => input[at] ^= 1 << rng.below(8),
        2 if at < input.len() => input[at] = rng.next_u64() as u8,
        3 => overwrite(rng, input, at),
        4 => input.truncate(at),
        5 => {
            let bytes = rng.next_u64().to_le_bytes();
            input.splice(at..at, bytes[..rng.below(9)].iter().copied());
        }
        6 => drop(input.drain(at..(at + rng.below(17)).min(input.len()))),
        7 => {
            let piece = input[at..(at + rng.below(65)).min(input.len())].to_vec();
            let to = rng.below(input.len() + 1);
            input.splice(to..to, piece);
        }
        8 => {
            let other = &seeds[rng.below(seeds.len())];
            let from = rng.below(other.len() + 1);
            input.truncate(at);
            input.extend_from_slice(&other[from..]);
        }
        _ => {}
    }
}

/// Overwrites 1, 2, 4 or 8 bytes at `at` with a big-endian boundary value.
fn overwrite(rng: &mut Rng, input: &mut [u8], at: usize) {
    let number = BOUNDARY_VALUES[rng.below(BOUNDARY_VALUES.len())].to_be_bytes();
    let width = 1 << rng.below(4);
    if let Some(field) = input.get_mut(at..at + width) {
        field.copy_from_slice(&number[8 - width..]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mutations_are_determined_by_the_rng_seed() {
        let seeds = [vec![7; 40], b"chronik".to_vec()];
        let inputs = |seed| {
            let mut rng = Rng::new(seed);
            (0..100).map(|_| mutate(&mut rng, &seeds)).collect::<Vec<_>>()
        };
        assert_eq!(inputs(1), inputs(1));
        assert_ne!(inputs(1), inputs(2));
        assert!(inputs(1).iter().any(|input| !seeds.contains(input)));
    }
}
