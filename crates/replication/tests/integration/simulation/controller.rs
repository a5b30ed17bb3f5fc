//! A minimal controller for one partition. Each change produces a new metadata image, and brokers apply the images
//! later, in order.

use std::collections::BTreeMap;

use chronik_protocol::error::ErrorCode;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use chronik_replication::{AlterPartition, Assignment, Registration};

use super::Fault;

#[derive(Clone, Copy, Debug)]
pub struct Broker {
    pub epoch: i64,
    pub fenced: bool,
}

#[derive(Clone, Debug)]
pub struct Image {
    pub leader: Option<BrokerId>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: i32,
    pub replicas: Vec<BrokerId>,
    /// The target replicas of the reassignment in progress, if any.
    pub target: Option<Vec<BrokerId>>,
    pub isr: Vec<BrokerId>,
    /// The log start offset set by DeleteRecords.
    pub log_start: Offset,
    pub brokers: BTreeMap<BrokerId, Broker>,
}

impl Image {
    pub fn assignment(&self) -> Assignment<'_> {
        Assignment {
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            replicas: &self.replicas,
            replication_factor: self.replicas.len(),
            isr: &self.isr,
        }
    }

    pub fn registration(&self, broker: BrokerId) -> Registration {
        self.brokers.get(&broker).map_or(Registration { broker_epoch: -1, is_active: false }, |registered_broker| {
            Registration { broker_epoch: registered_broker.epoch, is_active: !registered_broker.fenced }
        })
    }

    fn is_active(&self, broker: BrokerId) -> bool {
        self.registration(broker).is_active
    }
}

pub struct Controller {
    /// Every metadata image so far, oldest first.
    pub images: Vec<Image>,
    next_broker_epoch: i64,
    fault: Option<Fault>,
}

impl Controller {
    /// Creates a controller with the registered brokers `0..brokers`, of which the first `replicas` are assigned the
    /// partition.
    pub fn new(brokers: i32, replicas: i32, fault: Option<Fault>) -> Self {
        let registered =
            (0..brokers).map(|id| (BrokerId(id), Broker { epoch: i64::from(id), fenced: false })).collect();
        let replicas: Vec<_> = (0..replicas).map(BrokerId).collect();
        let first = Image {
            leader: Some(BrokerId(0)),
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
            isr: replicas.clone(),
            replicas,
            target: None,
            log_start: Offset(0),
            brokers: registered,
        };
        Controller { images: vec![first], next_broker_epoch: i64::from(brokers), fault }
    }

    pub fn image(&self) -> &Image {
        &self.images[self.images.len() - 1]
    }

    /// Registers a new broker process and returns its broker epoch. The broker is fenced until it has applied this
    /// registration.
    pub fn register(&mut self, broker: BrokerId) -> i64 {
        let epoch = self.next_broker_epoch;
        self.next_broker_epoch += 1;
        let stays = self.fault == Some(Fault::FencedStaysInSync);
        self.commit_change(|image| {
            image.brokers.insert(broker, Broker { epoch, fenced: true });
            if can_leave_isr(image, broker) && !stays {
                image.isr.retain(|&member| member != broker);
            }
        });
        epoch
    }

    pub fn set_fenced(&mut self, broker: BrokerId, fenced: bool) {
        let stays = self.fault == Some(Fault::FencedStaysInSync);
        self.commit_change(|image| {
            if let Some(registered_broker) = image.brokers.get_mut(&broker) {
                registered_broker.fenced = fenced;
            }
            if fenced && can_leave_isr(image, broker) && !stays {
                image.isr.retain(|&member| member != broker);
            }
        });
    }

    /// Elects `leader` if it is an active ISR member, or any active replica if unclean elections are enabled.
    pub fn elect(&mut self, leader: BrokerId) {
        let image = self.image();
        if !image.is_active(leader) {
            return;
        }
        if image.isr.contains(&leader) {
            self.commit_change(|image| image.leader = Some(leader));
        } else if self.fault == Some(Fault::UncleanElections) && image.replicas.contains(&leader) {
            self.commit_change(|image| (image.leader, image.isr) = (Some(leader), vec![leader]));
        }
    }

    /// Starts reassigning the partition to `target`.
    pub fn reassign(&mut self, target: Vec<BrokerId>) {
        self.commit_change(|image| {
            let added: Vec<_> = target.iter().copied().filter(|id| !image.replicas.contains(id)).collect();
            image.replicas.extend(added);
            image.target = Some(target);
        });
    }

    pub fn delete_records(&mut self, before: Offset) {
        self.commit_change(|image| image.log_start = image.log_start.max(before));
    }

    /// Handles an AlterPartition request and returns the error code that Kafka would.
    pub fn alter_partition(&mut self, sender: BrokerId, sender_epoch: i64, request: &AlterPartition) -> ErrorCode {
        let image = self.image();
        if image.registration(sender).broker_epoch != sender_epoch {
            return ErrorCode::UnknownServerError;
        }
        if request.leader_epoch != image.leader_epoch {
            return ErrorCode::FencedLeaderEpoch;
        }
        if request.partition_epoch != image.partition_epoch && self.fault != Some(Fault::IsrChangeWithoutPartitionEpoch)
        {
            return ErrorCode::InvalidUpdateVersion;
        }
        if request.isr.iter().any(|member| !image.replicas.contains(&member.broker)) {
            return ErrorCode::InvalidRequest;
        }
        let is_eligible = |broker, epoch| {
            let registered_broker = image.registration(broker);
            registered_broker.is_active && (epoch == -1 || epoch == registered_broker.broker_epoch)
        };
        if !request.isr.iter().all(|member| is_eligible(member.broker, member.broker_epoch)) {
            return ErrorCode::IneligibleReplica;
        }
        self.commit_change(|image| image.isr = request.isr.iter().map(|member| member.broker).collect());
        match self.image().leader == Some(sender) {
            true => ErrorCode::None,
            false => ErrorCode::NewLeaderElected,
        }
    }

    /// Applies `change` and its consequences to produce a new image: completing a reassignment, electing a leader and
    /// bumping epochs.
    fn commit_change(&mut self, change: impl FnOnce(&mut Image)) {
        let old = self.image().clone();
        let mut image = old.clone();
        change(&mut image);
        if let Some(target) = image.target.clone()
            && target.iter().all(|id| image.isr.contains(id))
        {
            image.isr.retain(|id| target.contains(id));
            image.replicas = target;
            image.target = None;
        }
        if !image.leader.is_some_and(|id| image.isr.contains(&id) && image.is_active(id)) {
            image.leader = image.isr.iter().copied().find(|&id| image.is_active(id));
        }
        // A removed replica deletes its log and may be assigned again. Bumping the leader epoch keeps its earlier
        // fetches from counting.
        let removes = old.replicas.iter().any(|id| !image.replicas.contains(id));
        let adds = image.replicas.iter().any(|id| !old.replicas.contains(id));
        let bumps_epoch = match self.fault {
            Some(Fault::ReassignmentKeepsTheEpoch) => false,
            Some(Fault::AddingReplicaKeepsEpoch) => removes,
            _ => removes || adds,
        };
        if image.leader != old.leader || bumps_epoch {
            image.leader_epoch = image.leader_epoch.next();
        }
        let is_same = image.leader_epoch == old.leader_epoch && image.isr == old.isr && image.replicas == old.replicas;
        image.partition_epoch += i32::from(!is_same);
        self.images.push(image);
    }
}

/// Returns whether `broker` may leave the ISR. The last member must stay, because only it is known to have all
/// committed records.
fn can_leave_isr(image: &Image, broker: BrokerId) -> bool {
    image.isr.iter().any(|&member| member != broker)
}
