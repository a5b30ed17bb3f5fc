//! A workload that sends requests to the controller on behalf of a broker's previous incarnation, as if they had been
//! delayed in the network. They must have no effect.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_metadata::feature_level::TEST_LEVEL;
use chronik_metadata::image::Broker;
use chronik_metadata::request::{
    AllocateProducerIds, AlterPartition, BrokerHeartbeat, CommitOffsets, CoordinatorWrite, RaiseLeaderEpochs,
    RegisterBroker,
};
use chronik_metadata::{Image, Request};
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::types::{BrokerId, LeaderEpoch, Offset};
use tokio::time::{sleep, timeout};

use super::{REQUEST_TIMEOUT, RunContext};
use crate::checks::processes;

/// A broker's registration, and the last metadata log offset at which that registration was observed to be still in
/// effect.
type Incarnation = (Broker, Offset);

/// Watches broker registrations until the run ends. When a broker's epoch increases, sends requests on behalf of its
/// previous incarnation.
pub async fn send_after_restarts(run: RunContext, controllers: impl Fn() -> Vec<ControllerHandle>) {
    let mut incarnations = BTreeMap::<BrokerId, Incarnation>::new();
    while !run.is_over() {
        sleep(Duration::from_millis(10 + run.below(100))).await;
        let Some(controller) = controllers().into_iter().find(|controller| controller.log().leader().is_active_leader)
        else {
            continue;
        };
        let image = controller.image();
        for broker in image.brokers() {
            let Some(previous) = known_incarnation(&mut incarnations, broker, image.offset()) else { continue };
            if previous.0.epoch != broker.epoch {
                send_stale_requests(&run, &controller, previous, &image).await;
            }
            // After a broker restarts, its old registration is kept three times out of four, so that stale requests are
            // sent on its behalf again later.
            if previous.0.epoch == broker.epoch || run.random.next_u64().is_multiple_of(4) {
                *previous = (broker.clone(), image.offset());
            }
        }
    }
}

/// Returns the remembered incarnation of `broker`, or `None` if that incarnation is the newer one. A paused controller
/// still appears active after it was replaced, and its image can have an outdated registration.
fn known_incarnation<'a>(
    incarnations: &'a mut BTreeMap<BrokerId, Incarnation>,
    broker: &Broker,
    offset: Offset,
) -> Option<&'a mut Incarnation> {
    let known = incarnations.entry(broker.id).or_insert_with(|| (broker.clone(), offset));
    (known.0.epoch <= broker.epoch).then_some(known)
}

async fn send_stale_requests(
    run: &RunContext,
    controller: &ControllerHandle,
    incarnation: &Incarnation,
    image: &Image,
) {
    let (Broker { id, epoch, .. }, since) = incarnation;
    let heartbeat = BrokerHeartbeat {
        broker_id: *id,
        broker_epoch: *epoch,
        metadata_offset: *since,
        want_fence: false,
        want_shut_down: true,
        fingerprint: None,
        disk: Default::default(),
        sync_latency: Default::default(),
        supported_level: TEST_LEVEL,
        unreachable_brokers: Vec::new(),
    };
    if let Ok(Ok(Ok(response))) = timeout(REQUEST_TIMEOUT, controller.heartbeat(heartbeat)).await {
        run.report(Err(processes::stale_heartbeat_violation(&response)));
    }
    let mut responses = 0;
    for request in requests(incarnation, image) {
        // A request that fails or times out, for example without an active controller, has no response to check.
        if let Ok(Ok(response)) = timeout(REQUEST_TIMEOUT, controller.submit(request)).await {
            run.report(processes::check_stale_response(&response));
            responses += 1;
        }
    }
    run.trace.note(format_args!(
        "the controller responded to {responses} stale requests from broker {id} with broker epoch {epoch}"
    ));
}

fn requests((incarnation, since): &Incarnation, image: &Image) -> Vec<Request> {
    let broker_id = incarnation.id;
    let broker_epoch = incarnation.epoch;
    let mut requests = vec![Request::AllocateProducerIds(AllocateProducerIds { broker_id, broker_epoch, count: 1 })];
    requests.extend(image.quorum().find(|member| BrokerId(member.node_id) == broker_id).map(|member| {
        Request::RegisterBroker(RegisterBroker {
            broker_id,
            incarnation_id: incarnation.incarnation_id,
            directory_id: member.directory_id.uuid(),
            endpoints: incarnation.endpoints.clone(),
            rack: incarnation.rack.clone(),
            previous_epoch: Some(-1),
            supported_level: TEST_LEVEL,
            is_controller_only: false,
        })
    }));
    let mut partitions =
        image.topics().flat_map(|topic| topic.indexed_partitions().map(move |entry| (topic.id, entry)));
    if let Some((topic_id, (partition, state))) = partitions.find(|(_, (_, partition))| partition.leader == broker_id) {
        requests.push(Request::AlterPartition(AlterPartition {
            broker_id,
            broker_epoch,
            topic_id,
            partition,
            leader_epoch: state.leader_epoch,
            partition_epoch: state.partition_epoch,
            isr: vec![(broker_id, -1)],
        }));
        let partitions = vec![(topic_id, partition)];
        requests.push(Request::RaiseLeaderEpochs(RaiseLeaderEpochs {
            broker_id,
            broker_epoch,
            lossy_partitions: partitions.clone(),
            partitions,
            above_epoch: LeaderEpoch::UNKNOWN,
        }));
    }
    let mut groups = image.groups().map(|(group_id, _)| group_id);
    requests.extend(groups.find(|group_id| image.coordinator_of(group_id) == Some(broker_id)).map(|group_id| {
        let commit = CommitOffsets { group_id: group_id.to_owned(), topics: Vec::new(), retention_ms: None };
        let request = Box::new(Request::CommitOffsets(commit));
        Request::CoordinatorWrite(CoordinatorWrite {
            broker_id,
            since_offset: *since,
            responds_before_commit: false,
            limits: Default::default(),
            request,
        })
    }));
    requests
}

#[cfg(test)]
mod tests {
    use chronik_metadata::{Record, record};

    use super::*;

    #[test]
    fn outdated_image_does_not_make_the_current_incarnation_stale() {
        let mut incarnations = BTreeMap::new();
        let known_epochs = [5, 3, 7].map(|broker_epoch| {
            let registration = record::RegisterBroker { broker_id: 1, broker_epoch, ..Default::default() };
            let mut image = Image::default();
            image.apply(Offset(0), LeaderEpoch(1), &[Record::RegisterBroker(registration)]);
            let broker = image.broker(BrokerId(1)).expect("the broker should be registered");
            known_incarnation(&mut incarnations, broker, image.offset()).map(|known| known.0.epoch)
        });
        assert_eq!(known_epochs, [Some(5), None, Some(5)]);
    }
}
