//! The data directory: its identity, lock and health, and the directory-wide state about partition logs (checkpoints,
//! stray partitions and unclean partitions).

mod checkpoints;
mod data_dir;
mod disk_space;
mod log_dirs;
mod strays;
mod unclean;

pub(crate) use checkpoints::Checkpoints;
pub(crate) use data_dir::{DataDir, Unwritable};
pub use data_dir::{DataDirError, Identity};
pub(crate) use log_dirs::LogDirs;
pub(crate) use strays::{STRAY_TOPIC_ID, Stray, Strays};
