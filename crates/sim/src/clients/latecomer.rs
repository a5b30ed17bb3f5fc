//! What earlier processes of brokers had on its way to the controller, and what arrives only when others have their places.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_metadata::image::Broker;
use chronik_metadata::request::{
    AllocateProducerIds, AlterPartition, AsCoordinator, BrokerHeartbeat, CommitOffsets, RaiseLeaderEpochs,
    RegisterBroker,
};
use chronik_metadata::{Image, Request};
use chronik_protocol::types::{BrokerId, Offset};
use chronik_quorum::ControllerHandle;
use tokio::time::{sleep, timeout};

use super::{CALL_TIMEOUT, Run};
use crate::checks::processes;

/// A process as the metadata had it, and the last offset at which they did.
type Process = (Broker, Offset);

/// Asks whatever a process may ask that speaks for a broker, once another one is registered in its place.
pub async fn repeat(run: Run, controllers: impl Fn() -> Vec<ControllerHandle>) {
    let mut earlier = BTreeMap::<BrokerId, Process>::new();
    while !run.is_over() {
        sleep(Duration::from_millis(10 + run.random.next_u64() % 100)).await;
        let Some(controller) = controllers().into_iter().find(|controller| controller.log().leader().is_here) else {
            continue;
        };
        let image = controller.image();
        for broker in image.brokers() {
            let known = earlier.entry(broker.id).or_insert_with(|| (broker.clone(), image.offset()));
            if known.0.epoch != broker.epoch {
                ask_late(&run, &controller, known, &image).await;
            }
            // Now and then it asks again later.
            if known.0.epoch == broker.epoch || run.random.next_u64().is_multiple_of(4) {
                *known = (broker.clone(), image.offset());
            }
        }
    }
}

async fn ask_late(run: &Run, controller: &ControllerHandle, process: &Process, image: &Image) {
    let (Broker { id, epoch, .. }, since) = process;
    let heartbeat = BrokerHeartbeat {
        broker_id: *id,
        broker_epoch: *epoch,
        metadata_offset: *since,
        want_fence: false,
        want_shut_down: true,
        fingerprint: None,
        disk: Default::default(),
    };
    if let Ok(Ok(Ok(answer))) = timeout(CALL_TIMEOUT, controller.heartbeat(heartbeat)).await {
        run.expect(Err(processes::lives_on(&answer)));
    }
    let mut answered = 0;
    for request in requests(process, image) {
        // Where nobody decides nothing comes of it.
        if let Ok(Ok(response)) = timeout(CALL_TIMEOUT, controller.submit(request)).await {
            run.expect(processes::decided_late(&response));
            answered += 1;
        }
    }
    run.trace.note(format_args!("{answered} late requests of broker {id} under epoch {epoch} were answered"));
}

fn requests((process, since): &Process, image: &Image) -> Vec<Request> {
    let (broker_id, broker_epoch) = (process.id, process.epoch);
    let mut requests = vec![Request::AllocateProducerIds(AllocateProducerIds { broker_id, broker_epoch, count: 1 })];
    requests.extend(image.quorum().find(|member| member.node_id == broker_id).map(|member| {
        Request::RegisterBroker(RegisterBroker {
            broker_id,
            incarnation_id: process.incarnation_id,
            directory_id: member.directory_id.uuid(),
            endpoints: process.endpoints.clone(),
            rack: process.rack.clone(),
            replaces: Some(-1),
        })
    }));
    let mut partitions = image.topics().flat_map(|topic| (0..).zip(topic.partitions()).map(move |of| (topic.id, of)));
    if let Some((topic_id, (partition, led))) = partitions.find(|(_, (_, partition))| partition.leader == broker_id) {
        requests.push(Request::AlterPartition(AlterPartition {
            broker_id,
            broker_epoch,
            topic_id,
            partition,
            leader_epoch: led.leader_epoch,
            partition_epoch: led.partition_epoch,
            isr: vec![(broker_id, -1)],
        }));
        let (partitions, broker_epoch) = (vec![(topic_id, partition)], Some(broker_epoch));
        requests.push(Request::RaiseLeaderEpochs(RaiseLeaderEpochs {
            broker_id,
            broker_epoch,
            partitions,
            above: -1,
            has_crashed: false,
            was_synced: false,
        }));
    }
    let mut groups = image.groups().map(|(group_id, _)| group_id);
    requests.extend(groups.find(|group_id| image.coordinator_of(group_id) == Some(broker_id)).map(|group_id| {
        let commit = CommitOffsets { group_id: group_id.to_owned(), topics: Vec::new(), retention_ms: None };
        let request = Box::new(Request::CommitOffsets(commit));
        Request::AsCoordinator(AsCoordinator { broker_id, since: *since, is_answered_early: false, request })
    }));
    requests
}
