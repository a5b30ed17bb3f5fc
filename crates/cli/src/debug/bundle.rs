//! The files of a debug bundle. All contents enter through this module, which removes the secrets from them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::time::Duration;

use chronik_client::{Client, ClientError};
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Map, Value, json};
use tokio::time::Instant;

use super::redact::Redactor;

/// The time limit for a file that needs many requests, as a multiple of the timeout of one request.
const SERIES_TIMEOUT_FACTOR: u32 = 4;

/// The collected files and the reasons for the missing ones, which concurrent collectors on one thread share.
pub struct Bundle {
    redactor: Redactor,
    /// The timeout of one connection attempt or request.
    pub timeout: Duration,
    files: RefCell<BTreeMap<String, String>>,
    missing: RefCell<BTreeMap<String, String>>,
}

impl Bundle {
    pub fn new(redactor: Redactor, timeout: Duration) -> Self {
        Bundle { redactor, timeout, files: RefCell::default(), missing: RefCell::default() }
    }

    pub fn add_text(&self, name: &str, text: &str) {
        self.files.borrow_mut().insert(name.to_owned(), self.redactor.text(text));
    }

    pub fn add_json(&self, name: &str, mut value: Value) {
        self.redactor.json(&mut value);
        self.files.borrow_mut().insert(name.to_owned(), format!("{value:#}\n"));
    }

    /// Records why a file or directory is missing or incomplete. Only the first reason is kept.
    pub fn add_missing(&self, name: &str, reason: impl Display) {
        self.missing.borrow_mut().entry(name.to_owned()).or_insert_with(|| self.redactor.text(&reason.to_string()));
    }

    /// Adds the JSON form of a response and returns the response, or records its error.
    pub fn add<T>(&self, name: &str, response: Result<T, ClientError>, to_json: impl FnOnce(&T) -> Value) -> Option<T> {
        let response = response.inspect_err(|e| self.add_missing(name, e)).ok()?;
        self.add_json(name, to_json(&response));
        Some(response)
    }

    /// Adds a file that maps each of the `items`, such as group IDs, to its description. An item that cannot be
    /// described maps to an error. After the time limit, the remaining items are only listed.
    pub async fn add_each(
        &self,
        name: &str,
        client: &mut Client,
        items: Result<Vec<String>, ClientError>,
        describe: impl AsyncFn(&mut Client, &str) -> Result<Value, ClientError>,
    ) {
        let Ok(items) = items.inspect_err(|e| self.add_missing(name, e)) else { return };
        let started = Instant::now();
        let mut described = Map::new();
        for item in items {
            let result = match started.elapsed() < self.timeout.saturating_mul(SERIES_TIMEOUT_FACTOR) {
                true => match describe(client, &item).await {
                    // A node without a majority closes each connection after two seconds.
                    Err(ClientError::Call { .. }) => describe(client, &item).await,
                    result => result,
                }
                .map_err(|e| e.to_string()),
                false => Err("skipped because the time limit for this file was reached; raise --timeout".to_owned()),
            };
            let value = result.unwrap_or_else(|reason| {
                self.add_missing(name, format!("{item}: {reason}"));
                json!({ "error": reason })
            });
            described.insert(item, value);
        }
        self.add_json(name, Value::Object(described));
    }

    /// Returns the reason for each missing or incomplete file.
    pub fn missing(&self) -> Map<String, Value> {
        self.missing.borrow().iter().map(|(name, reason)| (name.clone(), json!(reason))).collect()
    }

    /// Returns a gzip-compressed tar archive with all files in the directory `dir`.
    pub fn into_archive(self, dir: &str, now_ms: i64) -> io::Result<Vec<u8>> {
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
        for (name, contents) in self.files.into_inner() {
            let mut header = tar::Header::new_gnu();
            header.set_size(contents.len() as u64);
            header.set_mode(0o600);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(now_ms.unsigned_abs() / 1000);
            archive.append_data(&mut header, format!("{dir}/{name}"), contents.as_bytes())?;
        }
        archive.into_inner()?.finish()
    }
}
