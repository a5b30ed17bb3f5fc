//! Defines the brokers and configurations that are benchmarked.

use std::fmt;
use std::str::FromStr;

/// A broker implementation and configuration that runs as a separate process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Broker {
    /// Chronik with default settings, which acknowledges writes after fsync.
    ChronikSync,
    /// Chronik with `flush.mode=async`, which acknowledges writes once they are in the page cache.
    ChronikAsync,
    /// The earlier Chronik build that `--previous` names, with default settings.
    ChronikPrevious,
    /// Apache Kafka with default settings, which acknowledges writes once they are in the page cache.
    Kafka,
}

impl Broker {
    pub const ALL: [Self; 4] = [Self::ChronikSync, Self::ChronikAsync, Self::ChronikPrevious, Self::Kafka];

    pub fn is_chronik(self) -> bool {
        self != Self::Kafka
    }
}

impl fmt::Display for Broker {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        Subject::from(*self).fmt(out)
    }
}

/// The error for a name that is not in [`Broker::ALL`].
#[derive(Debug, thiserror::Error)]
#[error("unknown broker {0:?}: expected one of chronik-sync, chronik-async, chronik-previous, kafka")]
pub struct UnknownBroker(String);

impl FromStr for Broker {
    type Err = UnknownBroker;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parsed = Self::ALL.into_iter().find(|broker| broker.to_string() == text);
        parsed.ok_or_else(|| UnknownBroker(text.to_owned()))
    }
}

/// The system that a result is attributed to: a broker configuration or the hardware baseline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    ChronikSync,
    ChronikAsync,
    ChronikPrevious,
    Kafka,
    /// Apache Kafka on topics with `flush.messages=1`, which acknowledges writes after fsync.
    KafkaFlush,
    /// A baseline measured without any broker, such as the disk's fsync rate or the loopback round-trip time.
    Machine,
}

impl Subject {
    /// The benchmarked Chronik configurations (sync and async flushing).
    pub const CHRONIK: [Self; 2] = [Self::ChronikSync, Self::ChronikAsync];
}

impl From<Broker> for Subject {
    fn from(broker: Broker) -> Self {
        match broker {
            Broker::ChronikSync => Self::ChronikSync,
            Broker::ChronikAsync => Self::ChronikAsync,
            Broker::ChronikPrevious => Self::ChronikPrevious,
            Broker::Kafka => Self::Kafka,
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(match self {
            Self::ChronikSync => "chronik-sync",
            Self::ChronikAsync => "chronik-async",
            Self::ChronikPrevious => "chronik-previous",
            Self::Kafka => "kafka",
            Self::KafkaFlush => "kafka-flush",
            Self::Machine => "machine",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_names_round_trip_and_unknown_names_are_rejected() {
        for broker in Broker::ALL {
            assert_eq!(broker.to_string().parse::<Broker>().expect("the name is valid"), broker);
        }
        for other in ["machine", "kafka-flush", "Kafka", ""] {
            let error = other.parse::<Broker>().expect_err("the name is unknown");
            assert!(Broker::ALL.iter().all(|broker| error.to_string().contains(&broker.to_string())));
        }
    }
}
