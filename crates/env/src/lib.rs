//! Abstractions over the operating system: clock, randomness, tasks, sockets, files and large memory blocks.
//!
//! The crates above this one receive time, randomness, disk and network access through an [`Env`], so a simulation can
//! replay a whole broker from a seed. This crate contains no Kafka-specific code.
//!
//! - [`clock::Clock`], [`fs::Disk`], [`net::Net`] and [`task::Tasks`] are the interfaces, and [`random::Random`] is the
//!   shared RNG.
//! - [`real`] implements the interfaces on top of the operating system.
//! - [`sim_disk::SimDisk`] is an in-memory disk that simulates crashes and I/O errors.
//! - [`block::BlockPool`] recycles page-aligned I/O buffers.
//! - [`log_limiter::LogLimiter`] limits the rate of repeated log messages.
//!
//! # Examples
//!
//! A write that was not synced can be lost in a power failure:
//!
//! ```
//! use std::path::Path;
//!
//! use chronik_env::fs::{Disk, OpenMode, read_file, replace_file};
//! use chronik_env::sim_disk::{CrashMode, SimDisk};
//!
//! let disk = SimDisk::new(1);
//! let path = Path::new("/checkpoint");
//! replace_file(&disk, path, b"old")?;
//! disk.open(path, OpenMode::ReadWrite)?.write_all_at(&[b"new"], 0)?;
//!
//! disk.crash(CrashMode::KeepNone);
//! assert_eq!(read_file(&disk, path, 1024)?, Some(b"old".to_vec()));
//! # Ok::<(), std::io::Error>(())
//! ```

pub mod block;
pub mod clock;
pub mod fs;
pub mod log_limiter;
pub mod net;
pub mod random;
pub mod real;
pub mod sim_disk;
pub mod sync_timer;
pub mod task;

use std::sync::Arc;

/// The operating system services that a broker uses, real or simulated. Each broker has its own `Env`, so several
/// brokers can run in one process.
#[derive(Clone)]
pub struct Env {
    /// The wall clock and the monotonic clock.
    pub clock: Arc<dyn clock::Clock>,
    /// The random number generator.
    pub random: random::Random,
    /// The file system.
    pub disk: Arc<dyn fs::Disk>,
    /// The network.
    pub net: Arc<dyn net::Net>,
    /// The executor for async tasks and blocking jobs.
    pub tasks: Arc<dyn task::Tasks>,
    /// The rate limit for log messages that clients can cause.
    pub log_limiter: log_limiter::LogLimiter,
}
