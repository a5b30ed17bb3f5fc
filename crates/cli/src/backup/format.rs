//! The files of a backup directory (`docs/decisions/tools.md`). This module encodes and decodes them, and opens none.
//!
//! A *manifest* describes one *generation*, which is the result of one run of `chronik backup`. It is a JSON document
//! followed by a checksum line. A *record file* is a sequence of [restored batches](chronik_protocol::restore) of one
//! partition. It never changes, and several generations can refer to it.

use std::collections::BTreeMap;
use std::io::{self, Read};

use bytes::Bytes;
use chronik_protocol::batch::{BatchHeader, HEADER_LEN};
use chronik_protocol::restore::{self, InvalidRestoredBatch, MAX_END_OFFSET};
use chronik_storage::checksummed;
use serde::{Deserialize, Serialize};

/// The version of the directory format.
pub const VERSION: u32 = 1;

/// Config values by key.
pub type Configs = BTreeMap<String, String>;

/// The contents of one generation.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// The [`VERSION`] that wrote the manifest.
    pub format: u32,
    /// The number of the generation, which starts at 1.
    pub generation: u32,
    /// The ID of the cluster that was backed up.
    pub cluster_id: String,
    /// The start of the run, in milliseconds since the Unix epoch.
    pub started_ms: i64,
    /// The topics, sorted by name.
    pub topics: Vec<Topic>,
    /// The state that belongs to no topic. It is empty if the run selected topics with `--topic`.
    pub settings: Settings,
    /// The warnings of the run, which name what the generation lacks.
    pub warnings: Vec<String>,
}

/// A topic in a manifest.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Topic {
    /// The topic name.
    pub name: String,
    /// The topic ID in its text form.
    pub id: String,
    /// The replication factor.
    pub replication_factor: i16,
    /// The configs that are set on the topic.
    pub configs: Configs,
    /// The retention settings that the topic had from its brokers' defaults.
    pub inherited: Configs,
    /// The partitions, in the order of their indexes.
    pub partitions: Vec<Partition>,
}

/// A partition in a manifest.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Partition {
    /// The log start offset. The first files can also contain earlier records.
    pub start_offset: i64,
    /// The offset below which the files contain every committed record.
    pub end_offset: i64,
    /// The last batch that the run fetched. The next run continues only if the log still has that batch.
    pub last_batch: Option<BatchIdentity>,
    /// The record files, in the order of their offsets.
    pub files: Vec<RecordFile>,
    /// The committed offsets by group ID. None of them exceeds `end_offset`.
    pub committed: BTreeMap<String, Committed>,
}

/// The header fields that identify a batch in the log that was backed up.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct BatchIdentity {
    /// The base offset.
    pub offset: i64,
    /// The partition leader epoch.
    pub leader_epoch: i32,
    /// The CRC of the batch.
    pub crc: u32,
}

/// A group's committed offset for one partition.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Committed {
    /// The next offset to consume.
    pub offset: i64,
    /// The metadata that was committed with the offset.
    pub metadata: String,
}

/// The description of a record file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RecordFile {
    /// The generation that wrote the file.
    pub generation: u32,
    /// The number of the file within that generation.
    pub number: u32,
    /// The base offset of the first batch.
    pub start_offset: i64,
    /// The offset after the last batch.
    pub end_offset: i64,
    /// The lowest maximum timestamp of a batch in milliseconds, or `None` if no batch has a timestamp.
    pub oldest_ms: Option<i64>,
    /// The size of the file.
    pub bytes: u64,
    /// The CRC-32C of the file. Unlike the CRCs of the batches, it covers their offsets.
    pub crc32c: u32,
}

/// The cluster state that belongs to no topic.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// The dynamic configs.
    pub configs: Vec<ResourceConfigs>,
    /// The client quotas.
    pub quotas: Vec<Quotas>,
    /// The ACLs.
    pub acls: Vec<Acl>,
    /// The SCRAM credentials, sorted by user.
    pub credentials: Vec<Credential>,
}

/// The kind of resource that has dynamic configs.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConfigScope {
    /// The defaults for all brokers.
    Cluster,
    /// A consumer group.
    Group,
    /// A client metrics subscription (KIP-714).
    ClientMetrics,
}

/// The dynamic configs of one resource.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct ResourceConfigs {
    /// The kind of the resource.
    pub scope: ConfigScope,
    /// The name of the resource, which is empty for the cluster.
    pub name: String,
    /// The configs that are set on the resource.
    pub values: Configs,
}

/// The quotas of one entity.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Quotas {
    /// The name for each entity type, or `None` for the default entity of that type.
    pub entity: BTreeMap<String, Option<String>>,
    /// The quotas as decimal text, which preserves their exact values.
    pub values: Configs,
}

/// An ACL, with Kafka's names for its enums.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Acl {
    /// The resource type, such as `TOPIC`.
    pub resource_type: String,
    /// `LITERAL` or `PREFIXED`.
    pub pattern_type: String,
    /// The resource name or prefix.
    pub name: String,
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The client's IP address, or `*`.
    pub host: String,
    /// The operation, such as `READ`.
    pub operation: String,
    /// `ALLOW` or `DENY`.
    pub permission: String,
}

/// A SCRAM credential.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Credential {
    /// The user name.
    pub user: String,
    /// Kafka's mechanism ID: 1 for SCRAM-SHA-256, and 2 for SCRAM-SHA-512.
    pub mechanism: i8,
    /// The number of PBKDF2 iterations.
    pub iterations: i32,
    /// The salt, in base64.
    pub salt: String,
    /// The stored key followed by the server key, in base64.
    pub keys: String,
}

/// A batch of a record file.
#[derive(Clone, PartialEq)]
pub struct Batch {
    /// The header.
    pub header: BatchHeader,
    /// The data after the header.
    pub body: Bytes,
}

/// The reason why a file of a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// The file was changed or truncated.
    #[error("the file is corrupt: it does not match its checksum")]
    Checksum,
    /// The manifest has another format version.
    #[error("the backup has format version {0}, but this version of Chronik reads only version {VERSION}")]
    Version(u32),
    /// The manifest is not the expected JSON document.
    #[error("the manifest is invalid: {0}")]
    Json(#[from] serde_json::Error),
    /// The manifest contradicts itself.
    #[error("the manifest has invalid partitions or offsets for topic {0}")]
    Topic(String),
    /// A batch is invalid.
    #[error("the file is corrupt: {0}")]
    Batch(#[from] InvalidRestoredBatch),
    /// A batch overlaps the previous one, or is outside the offsets that the manifest gives.
    #[error("the file is corrupt: it has a record batch at the unexpected offset {0}")]
    Offset(i64),
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Manifest {
    /// Returns the contents of the manifest file.
    ///
    /// # Errors
    ///
    /// Returns an error if the manifest cannot be represented as JSON.
    pub fn encode(&self) -> Result<String, FormatError> {
        Ok(checksummed::encode(&(serde_json::to_string_pretty(self)? + "\n")))
    }

    /// Decodes a manifest file.
    ///
    /// # Errors
    ///
    /// Returns an error if the file is corrupt, has another version, or describes impossible offsets.
    pub fn decode(bytes: &[u8]) -> Result<Manifest, FormatError> {
        #[derive(Deserialize)]
        struct Version {
            format: u32,
        }
        let text = checksummed::decode(bytes).ok_or(FormatError::Checksum)?;
        let Version { format } = serde_json::from_str(text)?;
        if format != VERSION {
            return Err(FormatError::Version(format));
        }
        let manifest: Manifest = serde_json::from_str(text)?;
        let is_invalid =
            |topic: &&Topic| topic.partitions.is_empty() || !topic.partitions.iter().all(Partition::is_valid);
        match manifest.topics.iter().find(is_invalid) {
            Some(topic) => Err(FormatError::Topic(topic.name.clone())),
            None => Ok(manifest),
        }
    }

    /// Returns the record files of all topics.
    pub fn files(&self) -> impl Iterator<Item = &RecordFile> {
        self.topics.iter().flat_map(Topic::files)
    }
}

impl Topic {
    /// Returns the record files of all partitions.
    pub fn files(&self) -> impl Iterator<Item = &RecordFile> {
        self.partitions.iter().flat_map(|partition| &partition.files)
    }

    /// Returns the value that a retention setting had for this topic, whether it was set or inherited.
    pub fn effective(&self, key: &str) -> &str {
        self.configs.get(key).or(self.inherited.get(key)).map_or("", String::as_str)
    }

    /// Returns whether `cleanup.policy` includes `policy`.
    pub fn has_cleanup_policy(&self, policy: &str) -> bool {
        self.effective("cleanup.policy").split(',').any(|entry| entry.trim() == policy)
    }
}

impl Partition {
    fn is_valid(&self) -> bool {
        let bounds = self.files.iter().flat_map(|file| [file.start_offset, file.end_offset]);
        [0, self.start_offset, self.end_offset, MAX_END_OFFSET].is_sorted()
            && [0].into_iter().chain(bounds).chain([self.end_offset]).is_sorted()
            && self.files.iter().all(|file| file.bytes > 0)
            && self.committed.values().all(|committed| (0..=self.end_offset).contains(&committed.offset))
    }
}

impl BatchIdentity {
    /// Returns the identity of a fetched batch.
    pub fn of(header: &BatchHeader) -> Self {
        BatchIdentity { offset: header.base_offset.0, leader_epoch: header.partition_leader_epoch.0, crc: header.crc }
    }
}

impl RecordFile {
    /// Describes a file that has no batches yet.
    pub fn empty(generation: u32, number: u32) -> Self {
        RecordFile { generation, number, start_offset: 0, end_offset: 0, oldest_ms: None, bytes: 0, crc32c: 0 }
    }

    /// Updates the description for a batch that is appended to the file.
    pub fn add(&mut self, Batch { header, body }: &Batch) {
        if self.bytes == 0 {
            self.start_offset = header.base_offset.0;
        }
        self.end_offset = header.next_offset().0;
        self.oldest_ms = self.oldest_ms.into_iter().chain(Some(header.max_timestamp).filter(|ms| *ms >= 0)).min();
        self.bytes += (HEADER_LEN + body.len()) as u64;
        self.crc32c = crc32c::crc32c_append(crc32c::crc32c_append(self.crc32c, &header.to_bytes()), body);
    }
}

/// A decoder of a record file, which checks the file against its description.
pub struct RecordFileReader<R> {
    input: R,
    expected: RecordFile,
    /// The description of the batches that have been read.
    read: RecordFile,
}

impl<R: Read> RecordFileReader<R> {
    /// Creates a reader for the contents of the file that `expected` describes.
    pub fn new(input: R, expected: RecordFile) -> Self {
        RecordFileReader { input, expected, read: RecordFile::empty(expected.generation, expected.number) }
    }

    /// Returns the next batch, or `None` after the last one. The last batch is returned only if the whole file matches
    /// its description.
    ///
    /// # Errors
    ///
    /// Returns an error if the file is corrupt or cannot be read.
    pub fn next_batch(&mut self) -> Result<Option<Batch>, FormatError> {
        let remaining = self.expected.bytes - self.read.bytes;
        if remaining == 0 {
            return Ok(None);
        }
        let header = BatchHeader::parse(&self.take(HEADER_LEN)?).ok_or(InvalidRestoredBatch::Incomplete)?;
        let size = header.size().filter(|size| *size as u64 <= remaining).ok_or(InvalidRestoredBatch::Incomplete)?;
        let batch = Batch { header, body: self.take(size - HEADER_LEN)?.into() };
        restore::check_header(&header, &batch.body)?;
        let lowest = self.expected.start_offset.max(self.read.end_offset);
        if header.base_offset < lowest || header.next_offset() > self.expected.end_offset {
            return Err(FormatError::Offset(header.base_offset.0));
        }
        self.read.add(&batch);
        if size as u64 == remaining && (self.read != self.expected || self.input.read(&mut [0])? > 0) {
            return Err(FormatError::Checksum);
        }
        Ok(Some(batch))
    }

    /// Reads exactly `len` bytes. The buffer grows only as they arrive, because `len` may be corrupt.
    fn take(&mut self, len: usize) -> Result<Vec<u8>, FormatError> {
        const MAX_RESERVED_BYTES: usize = 64 << 10;
        let mut bytes = Vec::with_capacity(len.min(MAX_RESERVED_BYTES));
        self.input.by_ref().take(len as u64).read_to_end(&mut bytes)?;
        if bytes.len() == len { Ok(bytes) } else { Err(InvalidRestoredBatch::Incomplete.into()) }
    }
}
