//! Collects the reasons for a group's next rebalance, which the metadata log stores for the timeline
//! (`docs/decisions/metadata.md`).

use std::fmt::{self, Display};

use chronik_metadata::timeline::Excerpt;

use crate::{LeavingMember, MemberTimeout};

/// The maximum number of changes that one reason describes. Later changes are only counted.
const MAX_SENTENCES: usize = 3;
/// The number of bytes after which a member ID, a client ID or a host is truncated.
const MAX_NAME_BYTES: usize = 100;
/// The number of bytes after which a client's own reason (KIP-800) is truncated. Kafka's clients have the same limit.
const MAX_CLIENT_REASON_BYTES: usize = 255;

/// A change of one member that causes a rebalance.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Change {
    Joined,
    Restarted,
    Subscribed,
    ChangedAssignor,
    Rejoined,
    Left,
    RemovedByAdministrator,
    GroupIsFull,
    TimedOut(MemberTimeout),
}

impl Change {
    /// Returns the change that a LeaveGroup request makes. Only an administrator omits the member ID (KIP-345).
    pub fn leaving(member: &LeavingMember) -> Change {
        if member.member_id.is_empty() { Change::RemovedByAdministrator } else { Change::Left }
    }

    /// Returns the change by which a member of a consumer group bumps the group epoch, or `None` if it does not.
    pub fn subscribing(is_new: bool, subscription_changed: bool, assignor_changed: bool) -> Option<Change> {
        match (subscription_changed, assignor_changed) {
            (false, false) => None,
            _ if is_new => Some(Change::Joined),
            (true, _) => Some(Change::Subscribed),
            (false, true) => Some(Change::ChangedAssignor),
        }
    }

    fn predicate(self) -> &'static str {
        match self {
            Change::Joined => "joined",
            Change::Restarted => "restarted as a static member",
            Change::Subscribed => "changed its subscription",
            Change::ChangedAssignor => "changed the group's assignor",
            Change::Rejoined => "requested a rebalance",
            Change::Left => "left",
            Change::RemovedByAdministrator => "was removed by an administrator",
            Change::GroupIsFull => "was removed because the group exceeded group.max.size",
            Change::TimedOut(MemberTimeout::Session) => "was removed because its session timed out",
            Change::TimedOut(MemberTimeout::Rebalance) => {
                "was removed because it exceeded the rebalance timeout (max.poll.interval.ms)"
            }
        }
    }
}

/// The changes that led to a rebalance, in order. The coordinator's own text names no topic.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reason {
    sentences: Vec<String>,
    omitted: usize,
}

impl Reason {
    pub fn add(&mut self, sentence: impl Display) {
        match self.sentences.len() < MAX_SENTENCES {
            true => self.sentences.push(sentence.to_string()),
            false => self.omitted += 1,
        }
    }

    /// Adds the change of a member, given its member ID, client ID and host. `client_reason` is the client's own
    /// explanation (KIP-800), or empty.
    pub fn add_member(&mut self, member: [&str; 3], change: Change, client_reason: &str) {
        let [member_id, client_id, host] = member.map(|name| Excerpt(name, MAX_NAME_BYTES));
        self.add(fmt::from_fn(|f| {
            write!(f, "Member {member_id} (client ID {client_id}, host {host}) {}", change.predicate())?;
            if !client_reason.is_empty() {
                write!(f, ", with the reason \"{}\"", Excerpt(client_reason, MAX_CLIENT_REASON_BYTES))?;
            }
            f.write_str(".")
        }));
    }

    pub fn append(&mut self, later: Reason) {
        later.sentences.iter().for_each(|sentence| self.add(sentence));
        self.omitted += later.omitted;
    }

    /// Returns the reason in complete sentences, or an empty string if nothing has changed.
    pub fn into_text(mut self) -> String {
        match self.omitted {
            0 => {}
            1 => self.sentences.push("One more change followed.".to_owned()),
            omitted => self.sentences.push(format!("Another {omitted} changes followed.")),
        }
        self.sentences.join(" ")
    }
}
