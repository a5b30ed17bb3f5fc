//! The 128-bit FNV-1a hash, with which nodes compare their metadata images. Its output is the same on every platform
//! and in every version. It detects accidental divergence and is not cryptographically secure.

const OFFSET_BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;

/// An incremental 128-bit FNV-1a hasher.
#[derive(Clone, Debug)]
pub struct Fnv128(u128);

impl Default for Fnv128 {
    fn default() -> Self {
        Fnv128(OFFSET_BASIS)
    }
}

impl Fnv128 {
    /// Adds `bytes` to the hash.
    pub fn update(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u128::from(*byte)).wrapping_mul(PRIME);
        }
    }

    /// Returns the hash of all bytes added so far.
    pub fn finish(&self) -> u128 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_reference_vectors() {
        let hash_of = |bytes: &[u8]| {
            let mut hash = Fnv128::default();
            hash.update(bytes);
            hash.finish()
        };
        assert_eq!(hash_of(b""), 0x6c62272e07bb014262b821756295c58d);
        assert_eq!(hash_of(b"a"), 0xd228cb696f1a8caf78912b704e4a8964);
        assert_eq!(hash_of(b"foobar"), 0x343e1662793c64bf6f0d3597ba446f18);
    }
}
