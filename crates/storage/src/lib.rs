//! Partition logs on disk, in Apache Kafka's file layout.
//!
//! This crate owns segments, sparse indexes, producer and transaction state, leader epochs, recovery, retention,
//! compaction, corruption repair and the checkpoint files of a data directory. It knows nothing about requests,
//! replication decisions or the network. It reads no clock and starts no threads: the caller passes in the time and
//! runs the flushes, and all I/O goes through [`chronik_env::fs`].
//!
//! The main types are:
//!
//! - [`Log`]: the single writer of one partition's log.
//! - [`LogReader`]: a handle for reading concurrently with the writer.
//! - [`SyncTicket`]: a flush that can run on another thread while appends continue.
//! - [`SegmentDeletion`]: old segments whose files can be unlinked while appends continue.
//! - [`journal::Journal`]: the write-ahead journal that makes small batches of all logs durable with one fsync.
//! - [`FileCache`]: the open files and loaded indexes that all logs of a broker share.
//! - [`RecoveryReport`]: the torn tail and corruption found while opening a log.
//!
//! # Examples
//!
//! Append a batch on a simulated disk, flush it and read it back:
//!
//! ```
//! use std::path::Path;
//! use std::sync::Arc;
//!
//! use chronik_env::block::BlockPool;
//! use chronik_env::fs::Disk;
//! use chronik_env::sim_disk::SimDisk;
//! use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
//! use chronik_protocol::builder::BatchBuilder;
//! use chronik_protocol::types::{LeaderEpoch, Offset, TopicId};
//! use chronik_storage::{CheckpointedOffsets, FileCache, LastShutdown, Log, LogOptions};
//!
//! let now_ms = 1_700_000_000_000;
//! let disk = SimDisk::new(1);
//! disk.create_dir_all(Path::new("/data"))?;
//! let files = FileCache::new(Arc::new(disk), BlockPool::default());
//! let (mut log, _report) = Log::open_in(
//!     &files,
//!     "/data/events-0".into(),
//!     TopicId::from_u128(7),
//!     LogOptions::default(),
//!     CheckpointedOffsets::default(),
//!     LastShutdown::Clean,
//!     now_ms,
//! )?;
//!
//! let mut builder = BatchBuilder::new().base_offset(Offset(0)).leader_epoch(LeaderEpoch(0));
//! builder.push(now_ms, None, Some(b"hello"), &[]);
//! let batch = builder.build().expect("batch should fit");
//! let header = BatchHeader::parse(&batch).expect("batch should have a header");
//! log.append(&header, &batch[HEADER_LEN..], now_ms)?;
//! assert_eq!((log.log_end_offset(), log.synced_offset()), (Offset(1), Offset(0)));
//!
//! let ticket = log.sync_ticket().expect("log should have unflushed writes");
//! ticket.run()?;
//! log.complete_sync(&ticket);
//! assert_eq!(log.synced_offset(), 1);
//!
//! assert_eq!(log.reader().read(Offset(0), 1024, true, log.synced_offset())?, batch);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod aborted;
mod check;
pub mod checkpoint;
pub mod checksummed;
pub mod compaction;
mod corruption;
mod deletion;
pub mod diverged;
mod epoch_repair;
pub mod epochs;
mod error;
mod files;
mod follower;
mod hints;
mod index;
pub mod journal;
mod listing;
mod log;
mod lost_files;
mod lost_records;
mod names;
mod options;
pub mod partition_metadata;
mod producer_snapshot;
pub mod producers;
mod reader;
mod recovery;
mod recovery_flush;
mod repair;
mod replace;
mod reset;
mod resume;
mod retention;
mod scan;
mod segment;
mod shared;
mod summary;
mod sync;
mod timestamps;
mod torn_tail;
mod transaction_log;
mod transactions;
mod truncate;
pub mod unclean;
mod walk;

pub use aborted::{AbortedError, AbortedTransaction, AbortedVersion};
pub use check::{CheckError, check_files};
pub use corruption::{CorruptRange, FILE_NAME as CORRUPT_RANGES_FILE};
pub use deletion::SegmentDeletion;
pub use error::{AppendError, ChangeError, OpenError, ReadError};
pub use files::{DEFAULT_INDEX_BYTES, DEFAULT_OPEN_FILES, FileCache};
pub use log::Log;
pub use options::{CheckpointedOffsets, LastShutdown, LogOptions, ReplicaOptions};
pub use producers::{ProducerStates, SequenceCheck, SequenceError};
pub use reader::{BatchSlice, LogReader, Residency};
pub use recovery::RecoveryReport;
pub use retention::RetentionResult;
pub use sync::SyncTicket;
pub use timestamps::TimestampedOffset;
