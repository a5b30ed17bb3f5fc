//! The interface to the wall clock and the monotonic clock.

/// A source of the current time. Async timers use [`tokio::time`] instead, whose clock is also simulated in simulation
/// tests.
pub trait Clock: Send + Sync + 'static {
    /// Returns the milliseconds since the Unix epoch. This clock can jump in either direction, so safety must not
    /// depend on it.
    fn wall_ms(&self) -> i64;
    /// Returns the milliseconds since an arbitrary fixed point in this process. The value never decreases.
    fn monotonic_ms(&self) -> u64;
}
