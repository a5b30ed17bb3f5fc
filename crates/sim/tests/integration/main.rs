//! Tests of whole brokers in the simulator.

mod random;
mod scenarios;
mod seeds;

// The simulations spend much of their time in the allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
