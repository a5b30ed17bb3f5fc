//! A pool of large, page-aligned buffers for socket and file reads.
//!
//! A plain large allocation starts 1 to 63 bytes past a page boundary, and copying into such memory is 5 to 16 times
//! slower on common hardware. Blocks therefore start on a page boundary, and are reused.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

const PAGE: usize = 4096;
/// The minimum capacity of a block, in bytes.
pub const MIN_BLOCK: usize = 16 * 1024;
/// The capacity in bytes of the largest buffer that the pool keeps for reuse. Larger buffers are freed when they are
/// dropped.
const MAX_POOLED: usize = 2 * 1024 * 1024;
/// The maximum total capacity in bytes of the unused buffers that a pool keeps for reuse.
const MAX_FREE_BYTES: usize = 6 * 1024 * 1024;

/// Returns the index of the size class for `capacity`, which must be a power of two of at least `MIN_BLOCK`.
const fn size_class(capacity: usize) -> usize {
    (capacity / MIN_BLOCK).trailing_zeros() as usize
}

/// A thread-safe pool of free blocks, grouped into power-of-two size classes. Clones share the same pool.
#[derive(Clone, Default)]
pub struct BlockPool(Arc<Mutex<FreeLists>>);

#[derive(Default)]
struct FreeLists {
    /// One free list per size class. Index `n` contains blocks of `MIN_BLOCK << n` bytes.
    classes: [Vec<Vec<u8>>; size_class(MAX_POOLED) + 1],
    bytes: usize,
}

/// A writable, page-aligned buffer of fixed capacity. It returns to its pool when the block, or the last [`Bytes`]
/// created from it, is dropped.
pub struct Block {
    /// The allocation, one page larger than `capacity`; the aligned part begins at `start`. The vector's length grows
    /// only as far as callers have requested, so untouched pages use no physical memory.
    memory: Vec<u8>,
    start: usize,
    capacity: usize,
    pool: BlockPool,
}

impl BlockPool {
    /// Returns a block of at least `capacity` bytes, reusing a free block if possible.
    pub fn take(&self, capacity: usize) -> Block {
        // Pooled sizes are rounded up to a power of two. Larger sizes are only rounded up to a whole page.
        let capacity = match capacity.max(MIN_BLOCK) {
            small if small <= MAX_POOLED => small.next_power_of_two(),
            large => large.next_multiple_of(PAGE),
        };
        let pooled = if capacity > MAX_POOLED {
            None
        } else {
            let mut free = self.0.lock();
            let reused = free.classes[size_class(capacity)].pop();
            if reused.is_some() {
                free.bytes -= capacity;
            }
            reused
        };
        let memory = pooled.unwrap_or_else(|| Vec::with_capacity(capacity + PAGE));
        let start = memory.as_ptr().align_offset(PAGE);
        debug_assert!(start < PAGE);
        Block { memory, start, capacity, pool: self.clone() }
    }

    /// Returns the total capacity of the free blocks in the pool, in bytes.
    pub fn free_bytes(&self) -> usize {
        self.0.lock().bytes
    }
}

impl Block {
    /// Returns the capacity in bytes.
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// Returns the first `len` bytes for writing. Their contents are unspecified: zeros, or data from an earlier use of
    /// the block.
    ///
    /// # Panics
    ///
    /// Panics if `len` exceeds the capacity.
    pub fn first_mut(&mut self, len: usize) -> &mut [u8] {
        assert!(
            len <= self.capacity,
            "internal error: requested {len} bytes of a {}-byte memory buffer",
            self.capacity
        );
        let end = self.start + len;
        if self.memory.len() < end {
            self.memory.resize(end, 0);
        }
        &mut self.memory[self.start..end]
    }

    /// Converts the first `len` bytes, which the caller must have written, into a shared [`Bytes`] without copying.
    pub fn freeze(self, len: usize) -> Bytes {
        let mut bytes = Bytes::from_owner(self);
        bytes.truncate(len);
        bytes
    }

    /// Converts the first `len` bytes into a shared `Bytes` that is suitable for keeping a long time. If the data fills
    /// less than half of the block, it is copied to a smaller buffer and the block is released immediately.
    pub fn freeze_compact(self, len: usize) -> Bytes {
        if len >= self.capacity / 2 {
            return self.freeze(len);
        }
        let bytes = &self.as_ref()[..len];
        if len < MIN_BLOCK / 2 {
            return Bytes::copy_from_slice(bytes);
        }
        let mut smaller = self.pool.take(len);
        smaller.first_mut(len).copy_from_slice(bytes);
        smaller.freeze(len)
    }
}

/// Exposes the first bytes of the buffer, up to the largest length that has been requested with [`Block::first_mut`].
impl AsRef<[u8]> for Block {
    fn as_ref(&self) -> &[u8] {
        self.memory.get(self.start..).unwrap_or_default()
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        if self.capacity > MAX_POOLED {
            return;
        }
        let memory = std::mem::take(&mut self.memory);
        let mut free = self.pool.0.lock();
        if free.bytes + self.capacity <= MAX_FREE_BYTES {
            free.bytes += self.capacity;
            free.classes[size_class(self.capacity)].push(memory);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_page_aligned_and_recycled() {
        let pool = BlockPool::default();
        for capacity in [1, MIN_BLOCK, MIN_BLOCK + 1, 1 << 20, (1 << 22) + 1, 9_000_000] {
            let mut block = pool.take(capacity);
            assert!(block.capacity() >= capacity);
            assert_eq!(block.first_mut(capacity).as_ptr() as usize % PAGE, 0);
            block.first_mut(1)[0] = 7;
            let shared = block.freeze(1);
            let other = shared.clone();
            drop(shared);
            assert_eq!(other[0], 7);
        }
        assert_eq!(
            pool.free_bytes(),
            MIN_BLOCK + 2 * MIN_BLOCK + (1 << 20),
            "blocks should be reused within a size class, and oversized blocks should not be pooled"
        );
        let before = pool.free_bytes();
        drop(pool.take(MIN_BLOCK));
        assert_eq!(pool.free_bytes(), before);
    }

    #[test]
    fn block_initializes_only_the_requested_prefix() {
        let mut block = BlockPool::default().take(1 << 20);
        block.first_mut(10).fill(7);
        assert_eq!(block.as_ref(), [7; 10]);
        block.first_mut(20)[15] = 7;
        assert_eq!(block.first_mut(5), [7; 5]);
        assert_eq!(block.as_ref().len(), 20);
    }

    #[test]
    fn freeze_compact_retains_at_most_twice_the_data_size() {
        for (len, block) in [(1, 0), (MIN_BLOCK / 2, MIN_BLOCK), (100_000, 1 << 17), (1 << 19, 1 << 20)] {
            let pool = BlockPool::default();
            let mut large = pool.take(1 << 20);
            large.first_mut(len).fill(7);
            let frozen = large.freeze_compact(len);
            assert!(frozen.len() == len && frozen.iter().all(|byte| *byte == 7));
            let free = pool.free_bytes();
            drop(frozen);
            assert_eq!(pool.free_bytes() - free, block);
            assert!(free == 0 || free == 1 << 20, "{free}");
        }
    }
}
