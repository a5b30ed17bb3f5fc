//! The data directory: its identity, lock and health, and the directory-wide state about partition logs. That state
//! consists of the checkpoint files, the partitions that the metadata does not assign to this broker ("stray"), and
//! those that need recovery after a crash ("unclean").

mod checkpoints;
mod data_dir;
mod disk_health;
mod log_dirs;
mod members_file;
mod page_cache;
mod reserve;
mod strays;
mod unclean;

pub(crate) use checkpoints::Checkpoints;
pub(crate) use data_dir::DataDir;
pub use data_dir::{DataDirError, Identity};
pub(crate) use disk_health::Unwritable;
pub(crate) use log_dirs::LogDirs;
pub(crate) use reserve::ReservingDisk;
pub(crate) use strays::{STRAY_TOPIC_ID, Stray, Strays};
