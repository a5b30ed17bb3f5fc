//! Makes mimalloc the global allocator of the binary that links this crate.
//!
//! Every allocation calls a function that is compiled in the crate that declares the allocator. The declaration has its
//! own crate because the `release` profile does not optimize the binary crate (decision 0033).

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
