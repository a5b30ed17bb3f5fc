//! Counts how often the limits take effect that no error code or HTTP status reveals.

use crate::metrics::counter::Counter;

/// A limit in `docs/reference/limits.md`.
#[derive(Clone, Copy, Debug)]
pub enum Limit {
    /// A login ended another console session.
    ConsoleSessions,
    /// The line and headers of an HTTP request were too large.
    HttpHeaders,
    /// An HTTP connection was stalled or idle for too long.
    HttpProgress,
    /// A node did not send its activity report in time.
    NodeReport,
    /// The rack ID of a fetch was too long.
    RackId,
    /// An event of a live tail skipped records.
    TailRecords,
}

/// The values of the `limit` label, in the order of the variants of [`Limit`].
const LABELS: [&str; 6] =
    ["console_sessions", "http_headers", "http_progress", "node_report", "rack_id", "tail_records"];

/// A counter for each [`Limit`].
#[derive(Default)]
pub(crate) struct LimitHits([Counter; LABELS.len()]);

impl LimitHits {
    pub(crate) fn record(&self, limit: Limit) {
        self.0[limit as usize].inc();
    }

    pub(crate) fn by_label(&self) -> impl Iterator<Item = (&'static str, u64)> {
        LABELS.into_iter().zip(self.0.iter().map(Counter::get))
    }
}
