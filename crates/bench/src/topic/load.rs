//! Produces to the partitions of a topic in rotation, with `acks=all` and pipelined requests on one connection to each
//! leader.

use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use super::{Batch, Topic};
use crate::wire::{Connection, WireError};

/// Number of batches in each request of [`Pace::Unlimited`], unless the leader has fewer partitions.
const BATCHES_PER_REQUEST: usize = 10;

/// The rule that decides when a batch is sent.
#[derive(Clone, Copy)]
pub enum Pace {
    /// An open loop with this many batches per second in total. The batches that are due in the same millisecond share
    /// a request. Latency counts from the time at which a batch was due, so it includes any delay in the client.
    PerSecond(u32),
    /// A closed loop that sends a request as soon as the limit for requests in flight allows it.
    Unlimited,
}

/// The parameters of a load.
#[derive(Clone, Copy)]
pub struct Load {
    pub pace: Pace,
    pub batch: Batch,
    pub duration: Duration,
}

/// The partitions of one request, and the time at which each one's batch was due.
type InFlight = (Vec<i32>, Vec<Instant>);

/// The part of a load that goes to one leader.
struct Stream<'a> {
    topic: &'a str,
    partitions: Vec<i32>,
    load: Load,
    /// The number of batches for this leader, if the load has a fixed rate.
    batches: Option<usize>,
}

impl Load {
    /// Returns a load of single records at a fixed rate.
    pub fn records_per_second(rate: u32, duration: Duration) -> Self {
        Self { pace: Pace::PerSecond(rate), batch: Batch::ONE_RECORD, duration }
    }
}

impl Topic {
    /// Runs `load`, waits for all acknowledgments, and returns the latency of each batch.
    ///
    /// # Errors
    /// Fails if a batch is not acknowledged. There are no retries.
    pub fn produce(&mut self, load: Load) -> Result<Vec<Duration>, WireError> {
        let stream = |(leader, mut partitions): (SocketAddr, Vec<i32>)| {
            let count = partitions.len();
            // Successive loads start with different partitions, because one load may not reach all of them.
            partitions.rotate_left(self.acked as usize % count);
            let share = count as f64 / self.partitions.len() as f64;
            let batches = match load.pace {
                Pace::PerSecond(rate) => Some((f64::from(rate) * load.duration.as_secs_f64() * share) as usize),
                Pace::Unlimited => None,
            };
            Ok((Stream { topic: &self.name, partitions, load, batches }, Connection::open(leader)?))
        };
        let streams = self.partitions_by_leader()?.into_iter().map(stream).collect::<Result<Vec<_>, WireError>>()?;
        let latencies = thread::scope(|scope| {
            let threads: Vec<_> =
                streams.into_iter().map(|(stream, node)| scope.spawn(move || stream.run(node))).collect();
            threads.into_iter().map(join).collect::<Result<Vec<_>, _>>()
        });
        let latencies = latencies?.concat();
        self.acked += (latencies.len() * load.batch.records) as u64;
        Ok(latencies)
    }
}

impl Stream<'_> {
    fn run(&self, node: Connection) -> Result<Vec<Duration>, WireError> {
        // The closed loop has the Java producer's limit. The open loop reaches its limit only at a latency of 64 ms.
        let max_in_flight = if self.batches.is_some() { 64 } else { 5 };
        // The receiving thread holds one more request than the channel does.
        let (sender, receiver) = sync_channel(max_in_flight - 1);
        let responses = node.try_clone()?;
        thread::scope(|scope| {
            let receiving = scope.spawn(move || receive(responses, &receiver));
            let sent = self.send(node, sender);
            join(receiving).and_then(|latencies| sent.map(|()| latencies))
        })
    }

    fn send(&self, mut node: Connection, in_flight: SyncSender<InFlight>) -> Result<(), WireError> {
        let start = Instant::now();
        let mut sent = 0;
        loop {
            let due = self.wait_for_batches(start, sent);
            let count = due.len();
            let partition = |index| self.partitions[index % self.partitions.len()];
            let partitions: Vec<i32> = (sent..sent + count).map(partition).collect();
            // The channel is closed if the receiving thread has failed, and that thread reports the error.
            if count == 0 || in_flight.send((partitions.clone(), due)).is_err() {
                return Ok(());
            }
            node.start_produce(None, self.topic, &partitions, &self.load.batch.encode())?;
            sent += count;
        }
    }

    /// Waits until the next batch is due, and returns the due times of the batches of the next request. Returns an
    /// empty list at the end of the load.
    fn wait_for_batches(&self, start: Instant, sent: usize) -> Vec<Instant> {
        let Some(batches) = self.batches else {
            let count = if start.elapsed() < self.load.duration { BATCHES_PER_REQUEST } else { 0 };
            return vec![Instant::now(); count.min(self.partitions.len())];
        };
        let due = |index: usize| {
            start + Duration::from_millis(self.load.duration.as_millis() as u64 * index as u64 / batches as u64)
        };
        if sent < batches {
            thread::sleep(due(sent).saturating_duration_since(Instant::now()));
        }
        let now = Instant::now();
        (sent..batches).take(self.partitions.len()).map(due).take_while(|at| *at <= now).collect()
    }
}

fn receive(mut node: Connection, in_flight: &Receiver<InFlight>) -> Result<Vec<Duration>, WireError> {
    let mut latencies = Vec::new();
    for (partitions, due) in in_flight {
        node.finish_produce(&partitions)?.into_iter().collect::<Result<(), _>>()?;
        let now = Instant::now();
        latencies.extend(due.into_iter().map(|at| now - at));
    }
    Ok(latencies)
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overdue_batches_share_a_request_and_keep_their_due_times() {
        let load = Load::records_per_second(2_000, Duration::from_millis(5));
        let stream = Stream { topic: "t", partitions: vec![0, 1, 2, 3], load, batches: Some(10) };
        let start = Instant::now() - Duration::from_secs(1);
        let due_ms =
            |sent| stream.wait_for_batches(start, sent).iter().map(|at| (*at - start).as_millis()).collect::<Vec<_>>();
        assert_eq!([due_ms(0), due_ms(7), due_ms(10)], [vec![0, 0, 1, 1], vec![3, 4, 4], vec![]]);
    }
}
