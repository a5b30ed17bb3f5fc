//! The `--first-record` mode: produces one record and consumes it in a group, with default settings.

use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use crate::client::TestResult;

const TIMEOUT: Duration = Duration::from_secs(30);

pub fn run(bootstrap: &str, topic: &str) -> TestResult<()> {
    println!("ready");
    std::io::stdin().read_line(&mut String::new())?;
    let producer: BaseProducer = ClientConfig::new().set("bootstrap.servers", bootstrap).create()?;
    producer.send(BaseRecord::<(), str>::to(topic).payload("first")).map_err(|(error, _)| error)?;
    producer.flush(TIMEOUT)?;
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("group.id", format!("{topic}-group"))
        .set("auto.offset.reset", "earliest")
        .create()?;
    consumer.subscribe(&[topic])?;
    // Poll errors are ignored because the client recovers from them on its own.
    while !consumer.poll(TIMEOUT).is_some_and(|message| message.is_ok()) {}
    println!("record");
    Ok(())
}
