//! Runs the checks described in tests/clients/README.md with the `rdkafka` crate.

mod client;
mod dataset;
mod first_record;
mod groups;

use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use client::{Client, RecordTooLarge, TIMEOUT, TestResult};
use dataset::{
    BASE_MS, BULK_RECORDS, CODECS, DEFAULT_LIMIT, Item, PARTITIONS, TOPIC_LIMIT, bulk_records, first_at_or_after,
    random_bytes, records_of,
};

const RETAIN_FOREVER: (&str, &str) = ("retention.ms", "-1");

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().collect();
    let option = |name: &str| {
        let at = arguments.iter().position(|a| a == name)?;
        arguments.get(at + 1).cloned()
    };
    let Some(bootstrap) = option("--bootstrap") else {
        eprintln!("missing required option --bootstrap HOST:PORT");
        return ExitCode::from(2);
    };
    if let Some(topic) = option("--first-record") {
        return match first_record::run(&bootstrap, &topic) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("{error}");
                ExitCode::FAILURE
            }
        };
    }
    let client = match Client::new(&bootstrap) {
        Ok(client) => client,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(2);
        }
    };
    let prefix = option("--prefix").unwrap_or_else(|| format!("rdkafka-{}", std::process::id()));
    let mut suite = Suite { client, prefix, passed: 0, failed: 0 };
    suite.run();
    println!("{} passed, {} failed", suite.passed, suite.failed);
    if suite.failed == 0 && suite.passed > 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

struct Suite {
    client: Client,
    prefix: String,
    passed: u32,
    failed: u32,
}

impl Suite {
    fn run(&mut self) {
        self.check("create topics", Suite::create);
        for (codec, name) in CODECS.into_iter().enumerate() {
            let consume = format!("consume {name}");
            let offsets = format!("list offsets {name}");
            if !self.check(&format!("produce {name}"), |s| s.produce(codec)) {
                self.check(&consume, |_| Err("not run because the produce check failed".into()));
                self.check(&offsets, |_| Err("not run because the produce check failed".into()));
                continue;
            }
            self.check(&consume, |s| s.consume(codec));
            self.check(&offsets, |s| s.offsets(codec));
        }
        for codec in CODECS {
            self.check(&format!("large batches {codec}"), |s| s.text(codec));
        }
        self.check("seek into a batch", Suite::seek);
        self.check("bulk produce and consume", Suite::bulk);
        self.check("acks 1", |s| s.acks("1"));
        self.check("acks 0", |s| s.acks("0"));
        self.check("fetch waits for a record", Suite::tail);
        self.check("topic auto-creation", Suite::auto_create);
        self.check("oversized record is rejected", Suite::too_large);
        self.check("record just under the size limit", Suite::just_under_limit);
        self.check("delete topic", Suite::delete);
        groups::check(self);
    }

    fn check(&mut self, name: &str, body: impl FnOnce(&Suite) -> TestResult<()>) -> bool {
        match body(self) {
            Ok(()) => {
                self.passed += 1;
                println!("ok   {name}");
                true
            }
            Err(error) => {
                self.failed += 1;
                println!("FAIL {name}: {error}");
                false
            }
        }
    }

    fn topic(&self, part: &str) -> String {
        format!("{}-{part}", self.prefix)
    }

    /// Waits until `topic` has `count` partitions with a leader. A count of 0 waits for its deletion.
    fn until_listed(&self, topic: &str, count: usize) -> TestResult<()> {
        until(&format!("{topic} with {count} partitions"), || {
            Ok(self.client.topics()?.get(topic).copied().unwrap_or(0) == count)
        })
    }

    fn create(&self) -> TestResult<()> {
        let limit = TOPIC_LIMIT.to_string();
        for codec in CODECS {
            let topic = self.topic(codec);
            let settings = [RETAIN_FOREVER, ("max.message.bytes", limit.as_str())];
            self.client.create_topic(&topic, PARTITIONS, &settings)?;
            self.until_listed(&topic, PARTITIONS as usize)?;
        }
        let parts = ["bulk", "acks-0", "acks-1", "tail", "limit"].map(str::to_owned);
        for part in parts.into_iter().chain(CODECS.map(|codec| format!("text-{codec}"))) {
            self.client.create_topic(&self.topic(&part), 1, &[RETAIN_FOREVER])?;
            self.until_listed(&self.topic(&part), 1)?;
        }
        Ok(())
    }

    fn produce(&self, codec: usize) -> TestResult<()> {
        let items = dataset::all_records(codec);
        let topic = self.topic(CODECS[codec]);
        let offsets = self.client.produce(&topic, &items, CODECS[codec], "all")?;
        let expected = (0..items.len()).map(|at| at as i64 / i64::from(PARTITIONS));
        expect("offsets acknowledged", &offsets, &expected.collect())
    }

    fn read_and_compare(&self, topic: &str, partition: i32, start: i64, expected: &[Item]) -> TestResult<()> {
        let unused = AtomicBool::new(false);
        let got = self.client.read(topic, partition, start, expected.len(), &unused)?;
        compare(&got, expected, start)
    }

    fn consume(&self, codec: usize) -> TestResult<()> {
        for partition in 0..PARTITIONS {
            let expected = records_of(codec, partition);
            self.read_and_compare(&self.topic(CODECS[codec]), partition, 0, &expected)?;
        }
        Ok(())
    }

    fn offsets(&self, codec: usize) -> TestResult<()> {
        let topic = self.topic(CODECS[codec]);
        for partition in 0..PARTITIONS {
            let items = records_of(codec, partition);
            let watermarks = self.client.watermarks(&topic, partition)?;
            expect("start and end offsets", &watermarks, &(0, items.len() as i64))?;
            let timestamps = items.iter().map(|item| item.timestamp);
            let newest = timestamps.clone().max().unwrap_or(BASE_MS);
            for timestamp in timestamps.chain([0, BASE_MS + 7001, newest + 1]) {
                expect(
                    &format!("offset at {timestamp}"),
                    &self.client.offset_for_time(&topic, partition, timestamp)?,
                    &first_at_or_after(&items, timestamp),
                )?;
            }
        }
        Ok(())
    }

    /// Checks JSON text in batches close to the broker's default size limit of about 1 MB.
    fn text(&self, codec: &str) -> TestResult<()> {
        let topic = self.topic(&format!("text-{codec}"));
        let items = dataset::text_records();
        self.client.produce_text(&topic, &items, codec)?;
        self.read_and_compare(&topic, 0, 0, &items)
    }

    fn seek(&self) -> TestResult<()> {
        let codec = CODECS.len() - 1;
        let items = records_of(codec, 1);
        for start in [7, 19, 20, 21, 22, items.len() - 1] {
            let expected = &items[start..=start];
            self.read_and_compare(&self.topic(CODECS[codec]), 1, start as i64, expected)?;
        }
        Ok(())
    }

    fn bulk(&self) -> TestResult<()> {
        let topic = self.topic("bulk");
        let items = bulk_records(BULK_RECORDS);
        let offsets = self.client.produce(&topic, &items, "none", "all")?;
        expect("offsets acknowledged", &offsets, &(0..BULK_RECORDS as i64).collect())?;
        self.read_and_compare(&topic, 0, 0, &items)?;
        let watermarks = self.client.watermarks(&topic, 0)?;
        expect("start and end offsets", &watermarks, &(0, BULK_RECORDS as i64))
    }

    fn acks(&self, acks: &str) -> TestResult<()> {
        let topic = self.topic(&format!("acks-{acks}"));
        let items = bulk_records(100);
        self.client.produce(&topic, &items, "none", acks)?;
        until("all records in the log", || Ok(self.client.watermarks(&topic, 0)?.1 == items.len() as i64))?;
        self.read_and_compare(&topic, 0, 0, &items)
    }

    /// Checks that a consumer waiting at the end of the log receives the next record.
    fn tail(&self) -> TestResult<()> {
        let topic = self.topic("tail");
        let items = bulk_records(2);
        self.client.produce(&topic, &items[..1], "none", "all")?;
        let first_read = AtomicBool::new(false);
        let got = thread::scope(|scope| {
            let reading = scope.spawn(|| self.client.read(&topic, 0, 0, 2, &first_read));
            until("first record seen", || Ok(first_read.load(Ordering::Acquire)))?;
            self.client.produce(&topic, &items[1..], "none", "all")?;
            reading.join().map_err(|_| "the reader panicked")?
        })?;
        compare(&got, &items, 0)
    }

    fn auto_create(&self) -> TestResult<()> {
        let topic = self.topic("auto");
        expect("partitions before the first produce", &self.client.topics()?.get(&topic), &None)?;
        let items = bulk_records(5);
        self.client.produce(&topic, &items, "none", "all")?;
        self.read_and_compare(&topic, 0, 0, &items)?;
        expect("partitions after auto-creation", &self.client.topics()?.get(&topic), &Some(&1))
    }

    fn too_large(&self) -> TestResult<()> {
        let items = single(99, DEFAULT_LIMIT + 1);
        match self.client.produce(&self.topic("limit"), &items, "none", "all") {
            Ok(_) => Err("the oversized record was accepted".into()),
            Err(error) if error.is::<RecordTooLarge>() => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn just_under_limit(&self) -> TestResult<()> {
        let topic = self.topic("limit");
        let items = single(98, DEFAULT_LIMIT - 200);
        self.client.produce(&topic, &items, "none", "all")?;
        self.read_and_compare(&topic, 0, 0, &items)?;
        expect("start and end offsets", &self.client.watermarks(&topic, 0)?, &(0, 1))
    }

    fn delete(&self) -> TestResult<()> {
        let topic = self.topic("bulk");
        self.client.delete_topic(&topic)?;
        self.until_listed(&topic, 0)?;
        self.client.create_topic(&topic, 1, &[RETAIN_FOREVER])?;
        self.until_listed(&topic, 1)?;
        until("the leader knows the recreated topic", || self.client.is_known_to_leader(&topic, 0))?;
        let watermarks = self.client.watermarks(&topic, 0)?;
        expect("start and end offsets of the recreated topic", &watermarks, &(0, 0))
    }
}

fn single(seed: u32, length: usize) -> Vec<Item> {
    vec![Item {
        partition: 0,
        key: None,
        value: Some(random_bytes(seed, length)),
        headers: Vec::new(),
        timestamp: BASE_MS,
    }]
}

fn expect<T: PartialEq + std::fmt::Debug>(what: &str, got: &T, expected: &T) -> TestResult<()> {
    if got == expected {
        return Ok(());
    }
    Err(format!("{what}: got {got:.160?}, expected {expected:.160?}").into())
}

fn compare(got: &[(i64, Item)], expected: &[Item], start: i64) -> TestResult<()> {
    expect("number of records", &got.len(), &expected.len())?;
    for (at, ((offset, item), want)) in got.iter().zip(expected).enumerate() {
        expect("offset", offset, &(start + at as i64))?;
        if let Some(difference) = dataset::difference(item, want) {
            return Err(format!("offset {offset}: {difference}").into());
        }
    }
    Ok(())
}

fn until(what: &str, mut condition: impl FnMut() -> TestResult<bool>) -> TestResult<()> {
    let end = Instant::now() + TIMEOUT;
    while !condition()? {
        if Instant::now() > end {
            return Err(format!("timed out after {TIMEOUT:?} waiting for: {what}").into());
        }
        thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}
