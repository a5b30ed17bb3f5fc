//! Server-side partition assignors for consumer groups (KIP-848).

mod range;
mod uniform;

use std::collections::BTreeMap;

use chronik_protocol::types::TopicId;

use super::Assignment;

/// A server-side assignor, named as in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Spreads partitions evenly across members while moving as few as possible.
    Uniform,
    /// Assigns each member a contiguous range of each topic, so that co-partitioned topics stay together.
    Range,
}

impl Assignor {
    /// All supported assignors.
    pub const ALL: [Assignor; 2] = [Assignor::Uniform, Assignor::Range];

    /// Returns the name used in `group.consumer.assignors` and in heartbeats.
    pub fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// Returns the assignor with this name, or `None` if there is none.
    pub fn by_name(name: &str) -> Option<Assignor> {
        Assignor::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// Assigns every partition of the subscribed topics to exactly one subscriber. Returns the assignments by member
    /// ID.
    pub(super) fn assign(self, subscribers: &[Subscriber]) -> BTreeMap<String, Assignment> {
        match self {
            Assignor::Uniform => uniform::assign(subscribers),
            Assignor::Range => range::assign(subscribers),
        }
    }
}

/// A member as input to an assignor.
#[derive(Clone, Debug)]
pub(super) struct Subscriber<'a> {
    pub member_id: &'a str,
    pub instance_id: Option<&'a str>,
    /// The partition count of each topic that the member subscribes to.
    pub topics: BTreeMap<TopicId, i32>,
    /// The member's previous target assignment.
    pub previous: &'a Assignment,
}
