//! The operations and results that the clients of one cluster have recorded.

use std::collections::BTreeMap;

use crate::checks::groups::GroupHistory;
use crate::checks::records::RecordChecker;
use crate::checks::register::Register;
use crate::sim_env::elapsed_ms;

#[derive(Default)]
pub struct History {
    pub records: RecordChecker,
    pub group: GroupHistory,
    /// For each topic whose `retention.ms` the clients change, a model of the values that a read may return.
    pub configs: BTreeMap<String, Register>,
    pub topics_created: Vec<String>,
    pub acked_batches: u64,
    pub failed_calls: u64,
    /// The in-flight request of each client: its type name and the simulated time in milliseconds at which it was sent.
    in_flight: BTreeMap<String, (&'static str, u64)>,
}

impl History {
    pub fn begin_request(&mut self, client: &str, request_name: &'static str) {
        self.in_flight.insert(client.to_owned(), (request_name, elapsed_ms()));
    }

    pub fn end_request(&mut self, client: &str) {
        self.in_flight.remove(client);
    }

    /// Returns a description of each in-flight request, for stall reports.
    pub fn describe_in_flight(&self) -> impl Iterator<Item = String> {
        let text = |(client, (request_name, since)): (&String, &(&str, u64))| {
            format!("{client}: waiting for a response to the {request_name} sent at {since} ms")
        };
        self.in_flight.iter().map(text)
    }
}
