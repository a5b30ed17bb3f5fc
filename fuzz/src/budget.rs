//! Limits how much memory the process may allocate while it handles one input.
//!
//! Only Rust's global allocator is counted. zstd's C allocations are bounded by libFuzzer's resident memory limit
//! instead.

use std::alloc::System;
use std::sync::Once;

use cap::Cap;

#[global_allocator]
static ALLOCATOR: Cap<System> = Cap::new(System, usize::MAX);

/// A guard that removes the memory limit when dropped, including during a panic.
struct LimitGuard;

impl Drop for LimitGuard {
    fn drop(&mut self) {
        remove_limit();
    }
}

fn remove_limit() {
    ALLOCATOR.set_limit(usize::MAX).expect("current usage is below usize::MAX");
}

/// Installs a panic hook that removes the limit first, because printing the panic message and backtrace allocates.
fn install_panic_hook() {
    static HOOKED: Once = Once::new();
    HOOKED.call_once(|| {
        let previous_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            remove_limit();
            previous_hook(panic);
        }));
    });
}

/// Runs `work` and allows heap usage to grow by at most `bytes`. If the limit is exceeded, the process aborts with
/// `memory allocation of N bytes failed`, which the fuzzer records as a crash.
pub fn with_limit<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    install_panic_hook();
    let limit = ALLOCATOR.allocated().saturating_add(bytes);
    let _guard = LimitGuard;
    // Setting the limit fails only if another thread has allocated more than `bytes` in the meantime. The fuzz input
    // then runs without a limit.
    let _ = ALLOCATOR.set_limit(limit);
    work()
}

/// Runs `work` with a memory allocation limit of `fixed + per_byte * input` bytes, where `input` is the length of the
/// fuzz input. See [`with_limit`].
pub fn proportional<T>(input: usize, per_byte: usize, fixed: usize, work: impl FnOnce() -> T) -> T {
    with_limit(fixed + per_byte * input, work)
}

/// Returns the number of bytes currently allocated.
pub fn allocated_bytes() -> usize {
    ALLOCATOR.allocated()
}
