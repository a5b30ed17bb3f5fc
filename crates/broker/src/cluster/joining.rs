//! How this node comes to share the metadata log with others: as a member that it was before, admitted by those who are, or as the
//! first one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chronik_config::HostPort;
use chronik_metadata::Image;
use chronik_metadata::error::JoinQuorumError;
use chronik_metadata::record::QuorumMember;
use chronik_metadata::request::{JoinQuorum, JoinedQuorum};
use chronik_protocol::Uuid;
use chronik_quorum::OpenedLog;
use chronik_quorum::formation::{self, Greeting, Next};
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use super::peers::Peers;
use crate::directory::DataDir;
use crate::error::StartError;

/// Between two looks at who is there.
const PAUSE: Duration = Duration::from_millis(50);
/// When it is said for the first time what is waited for.
const SOON: Duration = Duration::from_secs(1);
/// How often it is said after that.
const REMIND: Duration = Duration::from_secs(10);

/// This node, as the quorum is to know it.
pub(crate) struct Applicant {
    /// -1 until the cluster has given it one.
    pub(crate) node_id: i32,
    /// Of its data directory.
    pub(crate) directory_id: Uuid,
    /// Random, of this process.
    pub(crate) incarnation_id: Uuid,
    /// `broker.session.timeout.ms`
    pub(crate) session_timeout: Duration,
    /// The cluster that it must belong to, if that is said.
    pub(crate) cluster_id: Option<String>,
    /// Where the others reach it.
    pub(crate) address: HostPort,
    /// Those that it was told of.
    pub(crate) others: Vec<HostPort>,
    /// How many nodes the cluster has at least, once all have joined that answered when this one did. 0 where it was a member before.
    pub(crate) expected: usize,
    /// The cluster whose metadata this node had, where they are gone from its disk: it has them from the others, or not at all.
    pub(crate) lost_cluster: Option<String>,
    /// Whether an earlier process has served with the metadata that are there.
    pub(crate) has_served: bool,
    /// Whether it has logs of partitions, whatever has become of its metadata.
    pub(crate) has_records: bool,
}

/// Why a node must not go on that was removed, where its own metadata say so.
const REMOVED: &str = "the cluster has given this node up: by its own metadata it was removed";

impl Applicant {
    fn request(&self, has_log: bool) -> JoinQuorum {
        let HostPort { host, port } = self.address.clone();
        let (node_id, directory_id) = (self.node_id, self.directory_id);
        let is_empty = !self.has_served && !self.has_records;
        JoinQuorum { node_id, directory_id, host, port, has_log, is_empty }
    }

    /// What this node says of itself, which belongs to this cluster or has no metadata.
    pub(crate) fn greeting(&self, cluster_id: Option<&str>) -> Greeting {
        Greeting {
            node_id: self.node_id,
            directory_id: self.directory_id,
            incarnation_id: self.incarnation_id,
            address: (self.address.host.clone(), self.address.port),
            cluster_id: cluster_id.map(str::to_owned),
            controller: None,
            sees: BTreeSet::new(),
            quorum: None,
        }
    }

    /// Asks all members: see [`formation::is_cut_off`].
    ///
    /// # Errors
    /// Why this node must not go on as a member, if those who keep the metadata with it have gone on without it.
    pub(crate) async fn is_cut_off(&self, image: &Image, peers: &Peers) -> Result<bool, String> {
        let Some(own) = self.member(image) else { return Ok(false) };
        let answers = peers.greet(&addresses(image)).await;
        formation::given_up(own.member_id, image, &answers).map_or(Ok(formation::is_cut_off(image, &answers)), Err)
    }

    /// Why this node must not go on as a member, if its own metadata say that it is none any more.
    pub(crate) fn removed(&self, image: &Image) -> Option<String> {
        image.has_removed(self.directory_id).then(|| REMOVED.to_owned())
    }

    pub(crate) fn is_member(&self, image: &Image) -> bool {
        self.member(image).is_some()
    }

    fn member<'a>(&self, image: &'a Image) -> Option<&'a QuorumMember> {
        image.quorum().find(|member| member.directory_id.uuid() == self.directory_id)
    }

    /// What to ask the controller for, if anything: a vote, or to be known under another address.
    pub(crate) fn wish(&self, image: &Image) -> Option<JoinQuorum> {
        let own = self.member(image)?;
        let is_elsewhere = (own.host.as_str(), own.port) != (&*self.address.host, self.address.port.into());
        (is_elsewhere || image.wants_vote_of(own)).then(|| self.request(true))
    }
}

/// Where all members are, as the metadata has it.
fn addresses(image: &Image) -> Vec<HostPort> {
    let address =
        |member: &QuorumMember| Some(HostPort { host: member.host.clone(), port: member.port.try_into().ok()? });
    image.quorum().filter_map(address).collect()
}

/// What this node is to the metadata log.
pub(crate) enum Place {
    /// It has the log to itself, until others come.
    Alone,
    /// `known` are other members, of whom its image may not tell yet.
    Member { member_id: u64, known: Vec<QuorumMember> },
}

/// Finds out who shares the metadata log with this node: nobody, where no others are named, or else those who answer. May take as long as
/// they are not there.
pub(crate) async fn find_place(
    applicant: &mut Applicant,
    opened: &OpenedLog,
    dir: &DataDir,
    peers: &Arc<Peers>,
) -> Result<Place, StartError> {
    if let Some(member) = applicant.member(opened.image()) {
        let member_id = member.member_id;
        introduce(applicant, member_id, opened.image(), peers).await?;
        return Ok(Place::Member { member_id, known: Vec::new() });
    }
    // One that was admitted and crashed before it had all until then joins again.
    if let Some(reason) = applicant.removed(opened.image()).filter(|_| applicant.has_served) {
        return Err(StartError::GivenUp(reason));
    }
    if applicant.others.is_empty() && !opened.had_quorum() {
        return begin(applicant, dir, &[]);
    }
    if applicant.others.is_empty() {
        return Err(StartError::Cluster(
            "by the metadata that it has, this node is no member of its cluster: start it with --join and the address of another node"
                .to_owned(),
        ));
    }
    wait_for_others(applicant, opened, dir, peers).await
}

/// The first node of a cluster, which these others will join. It takes the lowest id that none of them has.
fn begin(applicant: &mut Applicant, dir: &DataDir, others: &[Greeting]) -> Result<Place, StartError> {
    if applicant.node_id == -1 {
        let taken = |id: &i32| others.iter().any(|other| other.node_id == *id);
        applicant.node_id = (1..).find(|id| !taken(id)).unwrap_or(1);
        dir.join_cluster(&dir.identity().cluster_id, applicant.node_id)?;
    }
    Ok(Place::Alone)
}

/// What helps a member that is told to join another cluster.
const FOREIGN: &str = ": name nodes of its own cluster, or none; with an empty data directory it joins the other one";

/// Tells the others where this member is now, and learns where they are. Each may have moved while it was away.
async fn introduce(applicant: &Applicant, member_id: u64, image: &Image, peers: &Arc<Peers>) -> Result<(), StartError> {
    let own = applicant.greeting(image.cluster_id());
    peers.greet_as(own.clone());
    // Also where it was itself: who answers there with the same directory is the one that this is a copy of.
    let known = addresses(image);
    let all: BTreeSet<_> = known.iter().chain(&applicant.others).cloned().collect();
    let all: Vec<_> = all.into_iter().collect();
    let answers = peers.greet(&all).await;
    if let Some(reason) = formation::copied(&own, &answers) {
        return Err(StartError::Cluster(reason));
    }
    if let Some(reason) = formation::given_up(member_id, image, &answers) {
        return Err(StartError::GivenUp(reason));
    }
    let is_in = |all: &[HostPort], address: &str| all.iter().any(|one| one.to_string() == address);
    let named: Vec<_> = answers.into_iter().filter(|(address, _)| is_in(&applicant.others, address)).collect();
    match formation::foreign(&own, &named, |address| is_in(&known, address)) {
        Some(foreign) if foreign.is_all => return Err(StartError::Cluster(foreign.reason + FOREIGN)),
        Some(foreign) => error!("{}: it is passed over", foreign.reason),
        None => {}
    }
    peers.introduce(&all).await;
    Ok(())
}

async fn wait_for_others(
    applicant: &mut Applicant,
    opened: &OpenedLog,
    dir: &DataDir,
    peers: &Arc<Peers>,
) -> Result<Place, StartError> {
    let had_quorum = opened.had_quorum() || applicant.lost_cluster.is_some();
    let mut own = applicant.greeting(opened.image().cluster_id().or(applicant.lost_cluster.as_deref()));
    // The others wait for it, and this node for theirs.
    peers.greet_as(own.clone());
    let mut remind_at = Instant::now() + SOON;
    // An earlier process of this node is forgotten by then.
    let patience = || Instant::now() + applicant.session_timeout + REMIND;
    let mut duplicate_until = None;
    loop {
        // One of the names may be this node's own.
        let answers = peers.greet(&applicant.others).await;
        let present = || answers.iter().filter_map(|(_, answer)| answer.as_ref());
        let directories = present().map(|answer| answer.directory_id).chain([applicant.directory_id]);
        applicant.expected = directories.collect::<BTreeSet<_>>().len();
        let seen = present().filter(|answer| answer.cluster_id.is_none()).map(|answer| answer.directory_id);
        own.sees = seen.chain([applicant.directory_id]).collect();
        if answers.iter().any(|(_, answer)| answer.is_none()) {
            // Who is silent may have the metadata: nobody begins while another one waits for it.
            own.sees.clear();
        }
        peers.greet_as(own.clone());
        let reason = match formation::decide(&own, had_quorum, &answers) {
            Next::Begin => {
                info!(cluster = dir.identity().cluster_id, "this node is the first of its cluster");
                let others: Vec<_> = answers.into_iter().filter_map(|(_, answer)| answer).collect();
                return begin(applicant, dir, &others);
            }
            Next::Refuse(reason) => return Err(StartError::Cluster(reason)),
            Next::Wait(reason) => reason,
            Next::Join(cluster_id) => {
                if let Some(wanted) = applicant.cluster_id.as_ref().filter(|wanted| **wanted != cluster_id) {
                    return Err(StartError::Cluster(format!(
                        "the others belong to cluster {cluster_id}, not to {wanted}"
                    )));
                }
                let known = answers.into_iter().filter_map(|(_, answer)| answer);
                let controllers =
                    known.filter_map(|answer| answer.controller).map(|(host, port)| HostPort { host, port });
                match admit(applicant, &cluster_id, controllers.collect(), peers).await {
                    Ok(JoinedQuorum { cluster_id, node_id, member_id, members }) => {
                        // First: with the id of the cluster alone it would begin another one of that id after a crash.
                        opened.remember_quorum().await?;
                        dir.join_cluster(&cluster_id, node_id)?;
                        applicant.node_id = node_id;
                        info!(cluster = cluster_id, node_id, member_id, "admitted to the cluster");
                        return Ok(Place::Member { member_id, known: members });
                    }
                    Err(Unadmitted::Duplicate(reason))
                        if Instant::now() >= *duplicate_until.get_or_insert(patience()) =>
                    {
                        return Err(StartError::Cluster(reason));
                    }
                    Err(Unadmitted::Duplicate(reason) | Unadmitted::NotNow(reason)) => reason,
                }
            }
        };
        if Instant::now() >= remind_at {
            remind_at = Instant::now() + REMIND;
            warn!("waiting for the other nodes of the cluster: {reason}");
        }
        sleep(PAUSE).await;
    }
}

/// Why none of those that others take for the controller has admitted this node.
enum Unadmitted {
    /// A node of this id is there.
    Duplicate(String),
    NotNow(String),
}

async fn admit(
    applicant: &Applicant,
    cluster_id: &str,
    mut controllers: Vec<HostPort>,
    peers: &Arc<Peers>,
) -> Result<JoinedQuorum, Unadmitted> {
    controllers.sort();
    controllers.dedup();
    let mut reason = format!("cluster {cluster_id} has no controller that is known");
    for controller in controllers {
        let request = formation::encode_join(applicant.request(false));
        let answer = peers.ask_controller(cluster_id.to_owned(), controller.clone(), request).await;
        reason = match answer.map(|answer| formation::decode_joined(&answer)) {
            Ok(Some(Ok(Ok(joined)))) => return Ok(joined),
            Ok(Some(Ok(Err(error @ JoinQuorumError::Duplicate(_))))) => {
                return Err(Unadmitted::Duplicate(format!("{controller}: {error}")));
            }
            Ok(Some(Ok(Err(error)))) => format!("{controller}: {error}"),
            Ok(Some(Err(error))) | Err(error) => format!("{controller}: {error}"),
            Ok(None) => format!("{controller} gives an answer that cannot be read"),
        };
    }
    Err(Unadmitted::NotNow(reason))
}
