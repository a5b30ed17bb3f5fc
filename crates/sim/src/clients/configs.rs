//! Workloads that change configs. One increases and reads a topic's `retention.ms` to check that reads are
//! linearizable, and another drains nodes.

use std::time::Duration;

use chronik_protocol::StrBytes;
use chronik_protocol::messages::describe_configs_request::DescribeConfigsResource;
use chronik_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use chronik_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use chronik_protocol::types::BrokerId;
use tokio::time::sleep;

use super::topics::create;
use super::{Client, RunContext, host_of};
use crate::checks::metadata::AckedWrite;
use crate::checks::register::Register;

const KEY: &str = "retention.ms";
/// The default value of `retention.ms`: 7 days.
const DEFAULT: i64 = 7 * 24 * 3600 * 1000;
pub(super) const TOPIC_RESOURCE: i8 = 2;
pub(super) const BROKER_RESOURCE: i8 = 4;

/// Increases a topic's `retention.ms` in a loop. If a request fails, moves on to a new topic,
/// because the delayed request could otherwise overwrite a later value.
pub async fn increment(run: RunContext) {
    let mut client = Client::new(&run);
    for number in 0.. {
        let topic = format!("configured-{number}");
        client.use_random_broker();
        create(&mut client, &topic, 1, 1, &[]).await;
        let register = Register::new(format!("M7: {KEY} of {topic}"), DEFAULT);
        run.history.lock().configs.insert(topic.clone(), register);
        for value in DEFAULT + 1.. {
            if run.is_over() {
                return;
            }
            update_register(&run, &topic, |register| register.begin_write(value));
            match set(&mut client, (TOPIC_RESOURCE, &topic), KEY, value.to_string()).await {
                Some(0) => {
                    update_register(&run, &topic, |register| register.confirm_write(value));
                    run.record_ack(AckedWrite::Config { topic: topic.clone(), key: KEY }, value);
                }
                _ => break,
            }
            run.pause(400).await;
        }
    }
}

/// Repeatedly reads `retention.ms` until the run ends. Among the topics whose config the workload changes, it reads the
/// one whose name sorts last.
pub async fn watch(run: RunContext) {
    let mut client = Client::new(&run);
    while !run.is_over() {
        let newest = run.history.lock().configs.keys().next_back().cloned();
        if let Some(topic) = newest {
            read(&mut client, &topic).await;
        }
        run.pause(200).await;
    }
}

/// Starts and ends the drain of random nodes until the run ends. Then ends all drains, because a drained node gets no
/// replicas of new topics.
pub async fn drain_nodes(run: RunContext) {
    let set_drain = async |node_id: u64, is_drained: bool| {
        let mut client = Client::new(&run.only(&host_of(BrokerId(node_id as i32))));
        let name = node_id.to_string();
        let error = set(&mut client, (BROKER_RESOURCE, &name), "broker.drain", is_drained.to_string()).await;
        run.trace.note(format_args!("{} set broker.drain={is_drained} for node {node_id}: {error:?}", run.name));
        run.pause(2_000).await;
        error
    };
    while !run.is_over() {
        set_drain(1 + run.below(run.plan.nodes as u64), run.below(2) == 0).await;
    }
    // A delayed request can still start a drain, so the image decides when all have ended.
    let drained = || Some(run.checker.lock().newest_image()?.brokers().find(|broker| broker.is_drained)?.id);
    sleep(Duration::from_secs(2)).await;
    while let Some(node_id) = drained() {
        set_drain(node_id.0 as u64, false).await;
    }
}

/// Checks, after all faults have ended, that no acknowledged config change was lost.
pub async fn audit(run: &RunContext) {
    let mut client = Client::new(run);
    let topics: Vec<_> = run.history.lock().configs.keys().cloned().collect();
    for topic in topics {
        while read(&mut client, &topic).await.is_none() {}
    }
}

fn update_register(run: &RunContext, topic: &str, update: impl FnMut(&mut Register)) {
    run.history.lock().configs.get_mut(topic).into_iter().for_each(update);
}

/// Sets a config of the resource with the given type and name. Returns the error code, or `None` if there was no
/// response.
pub(super) async fn set(client: &mut Client, resource: (i8, &str), key: &'static str, value: String) -> Option<i16> {
    const SET: i8 = 0;
    let config = AlterableConfig::default()
        .with_name(StrBytes::from_static_str(key))
        .with_config_operation(SET)
        .with_value(Some(StrBytes::from_string(value)));
    let resource = AlterConfigsResource::default()
        .with_resource_type(resource.0)
        .with_resource_name(StrBytes::from_string(resource.1.to_owned()))
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    Some(client.call(&request, 1).await?.responses.first()?.error_code)
}

async fn read(client: &mut Client, topic: &str) -> Option<()> {
    let lower_bound = client.run.history.lock().configs.get(topic)?.lower_bound();
    let resource = DescribeConfigsResource::default()
        .with_resource_type(TOPIC_RESOURCE)
        .with_resource_name(StrBytes::from_string(topic.to_owned()))
        .with_configuration_keys(Some(vec![StrBytes::from_static_str(KEY)]));
    let response = client.call(&DescribeConfigsRequest::default().with_resources(vec![resource]), 4).await?;
    let value = response.results.first()?.configs.first()?.value.as_deref()?.parse().ok()?;
    let result = client.run.history.lock().configs.get_mut(topic)?.check_read(lower_bound, value);
    client.run.report(result);
    Some(())
}
