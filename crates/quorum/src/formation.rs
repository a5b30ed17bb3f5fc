//! How several nodes come to share one metadata log: each greets all that it was told of, and decides from their answers.
//!
//! A node without metadata begins a cluster only where all are without, and see each other: whoever has lost its disk, or does not
//! reach the others, must not make a second one.

use std::collections::BTreeSet;

use bytes::Bytes;
use chronik_consensus::MemberId;
use chronik_metadata::Image;
use chronik_metadata::error::JoinQuorumError;
use chronik_metadata::request::{JoinQuorum, JoinedQuorum, Request, Response};
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::SubmitError;
use crate::forward::{Answered, Asked, decode, encode};

/// What a node says of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Greeting {
    /// -1 until a cluster has given it one.
    pub node_id: BrokerId,
    /// Of its data directory.
    pub directory_id: Uuid,
    /// Random, of its process.
    pub incarnation_id: Uuid,
    /// Where it is reached.
    pub address: (String, u16),
    /// `None` while it has no metadata.
    pub cluster_id: Option<String>,
    /// Where the controller is, as far as it knows.
    pub controller: Option<(String, u16)>,
    /// The nodes without metadata that it sees, itself among them, by their directories.
    pub sees: BTreeSet<Uuid>,
    /// Who keeps the metadata with it. `None` where it is alone, or does not know yet.
    #[serde(default)]
    pub quorum: Option<Quorum>,
}

/// A quorum as one of its members knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quorum {
    /// Of the last entry that is committed as far as it knows, and where that is: a member that knows of a later one knows more.
    pub epoch: LeaderEpoch,
    pub offset: Offset,
    pub members: BTreeSet<MemberId>,
}

impl Quorum {
    /// `None` where there is none.
    pub fn of(image: &Image) -> Option<Self> {
        let members: BTreeSet<_> = image.quorum().map(|member| member.member_id).collect();
        (!members.is_empty()).then(|| Quorum { epoch: image.epoch(), offset: image.offset(), members })
    }
}

impl Greeting {
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Who comes first is to begin a cluster: the lowest id, before all who have none yet.
    fn rank(&self) -> (bool, BrokerId, Uuid) {
        (self.node_id == -1, self.node_id, self.directory_id)
    }

    /// `None`: they are no greeting.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(bytes).ok()
    }
}

/// What a node is to do that belongs to no quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// It greets the others again. The text says what is missing.
    Wait(String),
    /// It is the first member of a quorum.
    Begin,
    /// It asks the controller of this cluster to be admitted.
    Join(String),
    /// It must not start.
    Refuse(String),
}

/// Why a node must not take part, whether or not it is a member: another one has a copy of its data directory.
pub fn copied(own: &Greeting, answers: &[(String, Option<Greeting>)]) -> Option<String> {
    let is_copy =
        |answer: &Greeting| answer.directory_id == own.directory_id && answer.incarnation_id != own.incarnation_id;
    let (address, _) = answers.iter().find(|(_, answer)| answer.as_ref().is_some_and(is_copy))?;
    Some(format!("{address} runs on a copy of this node's data directory; begin one of them with an empty one"))
}

/// Why a node must not go on as the member that it is by its own image: the others have gone on without it. So they have where it was
/// removed while it was away, and where another one has become the only member after the loss of a majority.
pub fn given_up(member: MemberId, image: &Image, answers: &[(String, Option<Greeting>)]) -> Option<String> {
    let goes_on = |answer: &Greeting| {
        let is_later = |other: &&Quorum| (other.epoch, other.offset) > (image.epoch(), image.offset());
        let later = answer.quorum.as_ref().filter(is_later);
        answer.cluster_id.as_deref() == image.cluster_id()
            && later.is_some_and(|other| !other.members.contains(&member))
    };
    let (address, _) = answers.iter().find(|(_, answer)| answer.as_ref().is_some_and(goes_on))?;
    Some(format!("the cluster of {address} has given this node up while it was away"))
}

/// Whether somebody of a quorum of this cluster knows of a controller.
pub fn has_controller(cluster_id: &str, answers: &[(String, Option<Greeting>)]) -> bool {
    of_cluster(Some(cluster_id), answers).any(|answer| answer.controller.is_some() && answer.quorum.is_some())
}

/// Whether others may lead in the place of a member that has heard of no controller for long: somebody knows of one, or it does not reach
/// most nodes. `answers` are of all members.
pub fn is_cut_off(image: &Image, answers: &[(String, Option<Greeting>)]) -> bool {
    let reached = || of_cluster(image.cluster_id(), answers);
    2 * reached().count() <= answers.len() || reached().any(|answer| answer.controller.is_some())
}

fn of_cluster<'a>(
    id: Option<&'a str>,
    answers: &'a [(String, Option<Greeting>)],
) -> impl Iterator<Item = &'a Greeting> {
    answers.iter().filter_map(|(_, answer)| answer.as_ref()).filter(move |answer| answer.cluster_id.as_deref() == id)
}

/// What a member was told to join that is of another cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Foreign {
    /// Names both clusters.
    pub reason: String,
    /// Nothing of what it was told is known to be of its own cluster, or may be: whoever wrote that means another one.
    pub is_all: bool,
}

/// Looks at the answers of those that a member was told to join. One that is silent may be of its own cluster where a member `is_known` to be.
pub fn foreign(
    own: &Greeting,
    answers: &[(String, Option<Greeting>)],
    is_known: impl Fn(&str) -> bool,
) -> Option<Foreign> {
    let cluster_of = |answer: &Option<Greeting>| answer.as_ref().and_then(|answer| answer.cluster_id.clone());
    let is_other = |id: &String| Some(id) != own.cluster_id.as_ref();
    let (address, other) =
        answers.iter().find_map(|(address, answer)| Some((address, cluster_of(answer).filter(is_other)?)))?;
    let may_be_own = |(address, answer): &(String, Option<Greeting>)| match answer {
        Some(answer) if answer.directory_id == own.directory_id => false,
        Some(answer) => !answer.cluster_id.as_ref().is_some_and(is_other),
        None => is_known(address),
    };
    let cluster = own.cluster_id.as_deref().unwrap_or_default();
    Some(Foreign {
        reason: format!("this node belongs to cluster {cluster}, but {address} to cluster {other}"),
        is_all: !answers.iter().any(may_be_own),
    })
}

/// Decides from the answers of the others; each has the address that was greeted. A node that greets itself is passed over. `had_quorum`:
/// it has been a member of one, and is none now.
pub fn decide(own: &Greeting, had_quorum: bool, answers: &[(String, Option<Greeting>)]) -> Next {
    if let Some(reason) = copied(own, answers) {
        return Next::Refuse(reason);
    }
    let others: Vec<_> = answers
        .iter()
        .filter(|(_, answer)| answer.as_ref().is_none_or(|answer| answer.directory_id != own.directory_id))
        .collect();
    let answered = || others.iter().filter_map(|(address, answer)| Some((address, answer.as_ref()?)));
    let mut known: Option<(&str, &str)> = own.cluster_id.as_deref().map(|id| ("this node", id));
    for (address, answer) in answered() {
        match (known, answer.cluster_id.as_deref()) {
            (Some((first, cluster)), Some(other)) if cluster != other => {
                return Next::Refuse(format!(
                    "{first} belongs to cluster {cluster}, but {address} to cluster {other}: name others, or begin with an empty data directory"
                ));
            }
            (None, Some(cluster)) => known = Some((address, cluster)),
            _ => {}
        }
    }
    if let Some((address, _)) = answered().find(|(_, answer)| answer.node_id != -1 && answer.node_id == own.node_id) {
        return Next::Refuse(format!("{address} has node.id={} as well", own.node_id));
    }
    if let Some((_, cluster)) = known {
        let member = answered().find(|(_, answer)| answer.cluster_id.is_some());
        return match member {
            Some((address, _)) if own.cluster_id.is_some() && !had_quorum => Next::Refuse(format!(
                "this node and {address} have each metadata of their own for cluster {cluster}; only one of them can begin it"
            )),
            Some(_) => Next::Join(cluster.to_owned()),
            None if had_quorum => {
                Next::Wait(format!("none of those who keep the metadata of cluster {cluster} answers"))
            }
            None => Next::Begin,
        };
    }
    if had_quorum {
        return Next::Wait("the cluster that has admitted this node does not answer".to_owned());
    }
    let silent: Vec<_> = others.iter().filter(|(_, answer)| answer.is_none()).map(|(address, _)| &**address).collect();
    if !silent.is_empty() {
        return Next::Wait(format!("no answer from {}", silent.join(", ")));
    }
    if let Some((address, _)) = answered().find(|(_, answer)| answer.rank() < own.rank()) {
        return Next::Wait(format!("{address} is to begin"));
    }
    match answered().find(|(_, answer)| answer.sees != own.sees) {
        Some((address, _)) => Next::Wait(format!("{address} does not see the same nodes")),
        None => Next::Begin,
    }
}

/// A request to be admitted, for the controller on another node.
pub fn encode_join(request: JoinQuorum) -> Bytes {
    Asked::Submit { epoch: None, request: Request::JoinQuorum(request) }.encode()
}

/// What became of it. `None`: the answer cannot be read.
pub fn decode_joined(answer: &[u8]) -> Option<Result<Result<JoinedQuorum, JoinQuorumError>, SubmitError>> {
    let answered: Answered<Response> = decode(answer).ok()?;
    Some(match answered.outcome {
        Ok(Response::JoinQuorum(joined)) => Ok(joined),
        Ok(_) => return None,
        Err(error) => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use chronik_metadata::Record;
    use chronik_metadata::record::{ClusterCreated, QuorumMember};

    use super::*;

    /// Node `id`, which sees those with the ids `sees`.
    fn node(id: u8, cluster: Option<&str>, sees: &[u8]) -> Greeting {
        let directory = |id: u8| Uuid::from_u128(id.into());
        Greeting {
            node_id: id.into(),
            directory_id: directory(id),
            incarnation_id: directory(id),
            address: (format!("h{id}"), 9092),
            cluster_id: cluster.map(str::to_owned),
            controller: None,
            sees: sees.iter().copied().map(directory).collect(),
            quorum: None,
        }
    }

    fn next(own: Greeting, answers: &[Option<Greeting>]) -> Next {
        let answers: Vec<_> =
            answers.iter().cloned().enumerate().map(|(i, answer)| (format!("n{i}"), answer)).collect();
        decide(&own, false, &answers)
    }

    fn waits(next: &Next) -> bool {
        matches!(next, Next::Wait(_))
    }

    #[test]
    fn only_the_first_of_nodes_that_all_see_each_other_begins() {
        let new = |id, sees: &[u8]| node(id, None, sees);
        let all = [1, 2, 3];
        assert_eq!(next(new(1, &all), &[Some(new(1, &all)), Some(new(2, &all)), Some(new(3, &all))]), Next::Begin);
        assert!(waits(&next(new(2, &all), &[Some(new(1, &all)), Some(new(2, &all)), Some(new(3, &all))])));
        // One that does not answer may have the metadata, and so may one that only another sees.
        assert!(waits(&next(new(1, &[1, 2]), &[Some(new(2, &[1, 2])), None])));
        assert!(waits(&next(new(1, &[1, 2]), &[Some(new(2, &all))])));
        assert!(matches!(
            next(new(1, &all), &[Some(Greeting { directory_id: Uuid::from_u128(9), ..new(1, &all) })]),
            Next::Refuse(_)
        ));
    }

    #[test]
    fn a_cluster_that_is_there_is_joined_and_never_made_anew() {
        let new = node(1, None, &[1, 2]);
        assert_eq!(next(new.clone(), &[Some(node(2, Some("c"), &[])), None]), Next::Join("c".to_owned()));
        assert!(waits(&next(new.clone(), &[None, None])));
        let Next::Refuse(why) = next(new, &[Some(node(2, Some("c"), &[])), Some(node(3, Some("d"), &[]))]) else {
            panic!("two clusters are no choice")
        };
        assert!(why.starts_with("n0 belongs to cluster c, but n1 to cluster d"), "{why}");
    }

    /// Its metadata is the cluster's, whoever else is new.
    #[test]
    fn a_node_that_was_alone_begins_with_what_it_has() {
        let old = node(2, Some("c"), &[]);
        assert_eq!(next(old.clone(), &[Some(node(1, None, &[1])), None]), Next::Begin);
        assert!(matches!(next(old.clone(), &[Some(node(1, Some("d"), &[]))]), Next::Refuse(_)));
        // Two that were alone under the same id have nothing in common.
        assert!(matches!(next(old, &[Some(node(1, Some("c"), &[]))]), Next::Refuse(_)));
    }

    #[test]
    fn a_former_member_joins_again_and_never_begins() {
        let old = node(2, Some("c"), &[]);
        assert!(waits(&decide(&old, true, &[("n1".to_owned(), None)])));
        let others = [("n1".to_owned(), Some(node(1, Some("c"), &[])))];
        assert_eq!(decide(&old, true, &others), Next::Join("c".to_owned()));
        // Admitted, and gone before it had any metadata.
        assert!(waits(&decide(&node(2, None, &[2]), true, &[])));
    }

    #[test]
    fn a_member_that_others_have_gone_on_without_is_none() {
        let member =
            |member_id, role| Record::QuorumMember(QuorumMember { member_id, role, ..QuorumMember::default() });
        let mut image = Image::default();
        image.apply(0, 1, &[Record::ClusterCreated(ClusterCreated { cluster_id: "c".to_owned(), created_ms: 0 })]);
        image.apply(9, 4, &[member(1, 2), member(2, 2), member(3, 2)]);
        let given_up_by = |cluster, quorum| {
            let answer = Greeting { quorum, ..node(1, Some(cluster), &[]) };
            given_up(2, &image, &[("n0".to_owned(), None), ("n1".to_owned(), Some(answer))])
        };
        let quorum =
            |epoch, offset, members: &[u64]| Some(Quorum { epoch, offset, members: members.iter().copied().collect() });
        // After the loss of a majority, and after a removal.
        for later in [quorum(1_004, 8, &[11]), quorum(4, 10, &[1, 3])] {
            let why = given_up_by("c", later.clone()).expect("it is no member any more");
            assert!(why.contains("n1"), "{why}");
            assert_eq!(given_up_by("d", later), None, "another cluster says nothing of this one");
        }
        // One that does not know of its admission yet, one that knows it, and one that is alone.
        for others in [quorum(4, 8, &[1]), quorum(3, 12, &[1]), quorum(5, 12, &[1, 2]), None] {
            assert_eq!(given_up_by("c", others), None);
        }
    }

    #[test]
    fn a_member_that_is_told_to_join_another_cluster_is_refused() {
        let own = node(1, Some("c"), &[]);
        let found = |answers: &[Option<Greeting>], known: &str| {
            let answers: Vec<_> = (0..).zip(answers.iter().cloned()).map(|(i, said)| (format!("n{i}"), said)).collect();
            foreign(&own, &answers, |address| address == known)
        };
        let (ours, theirs) = (|| Some(node(2, Some("c"), &[])), || Some(node(3, Some("d"), &[])));
        assert_eq!(found(&[ours(), None], ""), None);
        assert_eq!(found(&[None, None], ""), None, "nobody answers, as after a power cut");
        let refused = found(&[theirs(), None, Some(own.clone())], "").expect("another cluster");
        assert!(refused.is_all && refused.reason.contains("cluster c, but n0 to cluster d"), "{refused:?}");
        // One wrong address among right ones keeps nobody from starting, also while those are silent.
        for (answers, known) in
            [([ours(), theirs()], ""), ([None, theirs()], "n0"), ([Some(node(4, None, &[])), theirs()], "")]
        {
            assert!(!found(&answers, known).expect("another cluster").is_all);
        }
    }

    #[test]
    fn a_copied_data_directory_is_refused() {
        let own = node(1, None, &[1]);
        let copy = Greeting { incarnation_id: Uuid::from_u128(99), ..own.clone() };
        assert!(matches!(next(own.clone(), &[Some(own.clone()), Some(copy)]), Next::Refuse(_)));
        assert_eq!(next(own.clone(), &[Some(own)]), Next::Begin);
    }
}
