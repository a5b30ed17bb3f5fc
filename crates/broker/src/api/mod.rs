//! From a decoded request to its handler, and from the handler's answer to a frame. Policy common to all APIs lives here;
//! handlers are plain functions from the newest request shape to the newest response shape.

mod audited;
mod guards;
mod outgoing;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_env::clock::Clock;
use chronik_env::fs::FileSlice;
use chronik_env::net::BoxFuture;
use chronik_metadata::Image;
use chronik_protocol::Encodable;
use chronik_protocol::api::{self, RequestBody};
use chronik_protocol::frame::{self, RequestHeader};
use chronik_protocol::peer;
use chronik_quorum::ControllerHandle;
use tokio::time::Instant;
use tracing::error;

pub(crate) use self::outgoing::Outgoing;
use crate::access::Access;
use crate::audit::Audit;
use crate::handlers::{Meter, RequestContext, Throttled, Timed, admin, cluster, data, group};
use crate::metrics::Metrics;
use crate::origin::Origin;
use crate::quotas::ClientQuotas;

/// What a request is answered with.
pub(crate) enum Reply {
    Response(Outgoing),
    /// A produce with acks=0.
    Silence,
    /// The connection ends; the text says why.
    Close(String),
    /// The last answer on its connection, and why it is.
    Last(Outgoing, String),
}

impl Reply {
    pub(crate) fn and_close(self, reason: String) -> Self {
        match self {
            Reply::Response(answer) => Reply::Last(answer, reason),
            other => other,
        }
    }
}

/// The end of a request.
pub(crate) struct Handled {
    pub(crate) reply: Reply,
    /// How long nothing more is taken from the connection (KIP-219).
    pub(crate) mute: Duration,
}

impl From<Reply> for Handled {
    fn from(reply: Reply) -> Self {
        Handled { reply, mute: Duration::ZERO }
    }
}

/// All that answers requests: each family of handlers with what it is given.
pub(crate) struct Api {
    pub(crate) data: data::Services,
    pub(crate) group: group::Services,
    pub(crate) cluster: cluster::Services,
    pub(crate) admin: admin::Services,
    pub(crate) audit: Arc<Audit>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) controller: ControllerHandle,
    pub(crate) quotas: Arc<ClientQuotas>,
    pub(crate) metrics: Arc<Metrics>,
}

/// Has a handler answer what of a request is allowed. `$cx` is what it is given of `$services`.
macro_rules! allowed {
    ($call:ident, $services:expr, |$cx:pat_param, $request:ident| $handled:expr) => {
        match guards::guard($call.access.as_ref(), $request) {
            Ok(guards::Allowed { request: $request, permit, complete }) => {
                let $cx = &$call.to($services, &permit);
                let mut response = $handled;
                complete(&mut response);
                $call.encode(response)
            }
            Err(response) => $call.encode(response),
        }
    };
}

/// As `allowed`, of a request that changes something: the audit log is told.
macro_rules! audited {
    ($call:ident, $services:expr, |$cx:ident, $request:ident| $handled:expr) => {
        allowed!($call, $services, |$cx, $request| {
            match audited::audited($call.access.as_ref(), $request, |$request| $handled).await {
                Ok(response) => response,
                Err(reason) => return Reply::Close(reason),
            }
        })
    };
}

/// What is known of a request before its handler is.
struct Call {
    origin: Origin,
    header: RequestHeader,
    access: Option<Arc<Access>>,
    meter: Option<Arc<Meter>>,
}

impl Call {
    fn to<'a, B>(&'a self, broker: &'a B, _: &guards::Permit) -> RequestContext<'a, B> {
        self.context(broker)
    }

    fn context<'a, B>(&'a self, broker: &'a B) -> RequestContext<'a, B> {
        RequestContext {
            broker,
            origin: &self.origin,
            header: &self.header,
            access: self.access.as_ref(),
            meter: self.meter.as_ref(),
        }
    }

    fn encode<R: Encodable + Throttled>(&self, response: R) -> Reply {
        self.encode_with(response, VecDeque::new())
    }

    /// `files` are what belongs into the response's holes, in their order.
    fn encode_with<R: Encodable + Throttled>(&self, mut response: R, files: VecDeque<FileSlice>) -> Reply {
        response.set_throttle_time_ms(self.context(&()).charge_time());
        frame(self.header.api_key, self.header.api_version, self.header.correlation_id, &response, files)
    }
}

impl Api {
    /// The committed metadata. Neither locks nor waits.
    pub(crate) fn image(&self) -> Arc<Image> {
        self.controller.image()
    }

    /// Handles one request. A produce appends when this future is first polled.
    pub(crate) fn handle(
        self: Arc<Self>,
        origin: Origin,
        header: RequestHeader,
        body: RequestBody,
    ) -> BoxFuture<'static, Handled> {
        let began = Instant::now();
        let quotas = self.image().quotas().clone();
        // Quotas are for clients: a follower that waits holds up every producer.
        let follows =
            || matches!(&body, RequestBody::Fetch(fetch) if data::fetch::is_of_follower(&self.data, &origin, fetch));
        let meter = (!quotas.is_empty() && !follows())
            .then(|| Arc::new(Meter::new(quotas, self.quotas.clone(), self.clock.clone())));
        let mut call = Call { origin, header, access: None, meter: meter.clone() };
        let work = async move {
            let reply = match self.catch_up(&body).await {
                Ok(()) => {
                    // Not before: what is read from a quorum is so by the ACLs that are.
                    let (config, image) = (self.cluster.settings.config(), self.image());
                    let api = (api::of(call.header.api_key).map_or("", |api| api.name), call.header.api_version);
                    call.access = Access::new(&call.origin, config, image, &self.audit, api);
                    self.dispatch(&call, body).await
                }
                Err(reason) => Reply::Close(reason),
            };
            self.metrics.request(call.header.api_key, began.elapsed());
            let throttle_ms = call.meter.as_ref().map_or(0, |meter| meter.throttle_ms());
            Handled { reply, mute: Duration::from_millis(throttle_ms.max(0) as u64) }
        };
        match meter {
            None => Box::pin(work),
            Some(meter) => Box::pin(Timed { meter, work: Box::pin(work) }),
        }
    }

    /// Where `metadata.read.quorum` asks for it, waits until the metadata here hold all that was acknowledged before this request came.
    async fn catch_up(&self, body: &RequestBody) -> Result<(), String> {
        if !reads_metadata(body) || !self.cluster.settings.config().metadata_read_quorum {
            return Ok(());
        }
        let caught_up = self.controller.catch_up().await;
        caught_up.map_err(|error| format!("the metadata cannot be read from a quorum: {error}"))
    }

    async fn dispatch(&self, call: &Call, body: RequestBody) -> Reply {
        let Api { data, group, cluster, admin, .. } = self;
        match body {
            RequestBody::Produce(mut request) => {
                let (permit, refused) = guards::guard_produce(call.access.as_ref(), &mut request);
                let data = &call.to(data, &permit);
                match data::produce::handle(data, request).await {
                    data::produce::Answer::Response(mut response) => {
                        response.responses.extend(refused);
                        call.encode(response)
                    }
                    // There is no other way to tell a client that wants no answer.
                    data::produce::Answer::Silence if !refused.is_empty() => {
                        let reason =
                            "a produce with acks=0 to a topic that is not there, or that its client may not write to";
                        Reply::Close(reason.to_owned())
                    }
                    data::produce::Answer::Silence => {
                        data.charge_time();
                        Reply::Silence
                    }
                    data::produce::Answer::Close(reason) => Reply::Close(reason),
                }
            }
            RequestBody::Fetch(request) => {
                let (response, files) =
                    data::fetch::handle(&call.to(data, &guards::guard_fetch(&request)), request).await;
                call.encode_with(response, files)
            }
            RequestBody::ListOffsets(request) => {
                allowed!(call, data, |cx, request| data::list_offsets::handle(cx, request))
            }
            RequestBody::OffsetForLeaderEpoch(request) => {
                allowed!(call, data, |cx, request| data::offset_for_leader_epoch::handle(cx, request))
            }
            RequestBody::DeleteRecords(request) => {
                audited!(call, data, |cx, request| data::delete_records::handle(cx, request))
            }
            RequestBody::InitProducerId(request) => {
                allowed!(call, data, |cx, request| data::init_producer_id::handle(cx, request).await)
            }
            RequestBody::Metadata(mut request) => {
                cluster::metadata::say_all(&mut request, call.header.api_version);
                match guards::guard_metadata(call.access.as_ref(), &mut request) {
                    (permit, None) => call.encode(cluster::metadata::handle(&call.to(cluster, &permit), request).await),
                    (permit, Some(complete)) => {
                        let mut response = cluster::metadata::handle(&call.to(cluster, &permit), request).await.whole();
                        complete(&mut response);
                        call.encode(response)
                    }
                }
            }
            RequestBody::JoinGroup(request) => {
                allowed!(call, group, |cx, request| group::join_group::handle(cx, request).await)
            }
            RequestBody::SyncGroup(request) => {
                allowed!(call, group, |cx, request| group::sync_group::handle(cx, request).await)
            }
            RequestBody::Heartbeat(request) => {
                allowed!(call, group, |cx, request| group::heartbeat::handle(cx, request).await)
            }
            RequestBody::LeaveGroup(request) => {
                allowed!(call, group, |cx, request| group::leave_group::handle(cx, request).await)
            }
            RequestBody::OffsetCommit(request) => {
                allowed!(call, group, |cx, request| group::offset_commit::handle(cx, request).await)
            }
            RequestBody::OffsetFetch(request) => {
                allowed!(call, group, |cx, request| group::offset_fetch::handle(cx, request))
            }
            RequestBody::OffsetDelete(request) => {
                audited!(call, group, |cx, request| group::offset_delete::handle(cx, request))
            }
            RequestBody::DescribeGroups(request) => {
                allowed!(call, group, |cx, request| group::describe_groups::handle(cx, request))
            }
            RequestBody::ListGroups(request) => {
                allowed!(call, group, |cx, request| group::list_groups::handle(cx, request))
            }
            RequestBody::ConsumerGroupHeartbeat(request) => {
                allowed!(call, group, |cx, request| group::consumer_group_heartbeat::handle(cx, request).await)
            }
            RequestBody::ConsumerGroupDescribe(request) => {
                allowed!(call, group, |cx, request| group::consumer_group_describe::handle(cx, request))
            }
            RequestBody::DeleteGroups(request) => {
                audited!(call, group, |cx, request| group::delete_groups::handle(cx, request))
            }
            RequestBody::FindCoordinator(request) => {
                allowed!(call, cluster, |cx, request| cluster::find_coordinator::handle(cx, request))
            }
            // A listener that asks who its clients are takes them before this.
            RequestBody::SaslHandshake(_) => respond(&call.header, &cluster::sasl::handshake()),
            RequestBody::SaslAuthenticate(_) => respond(&call.header, &cluster::sasl::authenticate()),
            RequestBody::ApiVersions(request) => {
                allowed!(call, cluster, |cx, request| cluster::api_versions::handle(cx, request))
            }
            RequestBody::DescribeCluster(request) => {
                allowed!(call, cluster, |cx, request| cluster::describe_cluster::handle(cx, request))
            }
            RequestBody::DescribeTopicPartitions(request) => {
                allowed!(call, cluster, |cx, request| cluster::describe_topic_partitions::handle(cx, request))
            }
            RequestBody::CreateTopics(request) => {
                audited!(call, admin, |cx, request| admin::create_topics::handle(cx, request))
            }
            RequestBody::DeleteTopics(request) => {
                audited!(call, admin, |cx, request| admin::delete_topics::handle(cx, request))
            }
            RequestBody::CreatePartitions(request) => {
                audited!(call, admin, |cx, request| admin::create_partitions::handle(cx, request))
            }
            RequestBody::AlterConfigs(request) => {
                audited!(call, admin, |cx, request| admin::alter_configs::handle(cx, request))
            }
            RequestBody::IncrementalAlterConfigs(request) => {
                audited!(call, admin, |cx, request| admin::incremental_alter_configs::handle(cx, request))
            }
            RequestBody::AlterReplicaLogDirs(request) => {
                allowed!(call, admin, |cx, request| admin::alter_replica_log_dirs::handle(cx, request))
            }
            RequestBody::DescribeLogDirs(request) => {
                allowed!(call, admin, |cx, request| admin::describe_log_dirs::handle(cx, request).await)
            }
            RequestBody::DescribeProducers(request) => {
                allowed!(call, admin, |cx, request| admin::describe_producers::handle(cx, request))
            }
            RequestBody::ElectLeaders(request) => {
                audited!(call, admin, |cx, request| admin::elect_leaders::handle(cx, request))
            }
            RequestBody::AlterPartitionReassignments(request) => {
                audited!(call, admin, |cx, request| admin::partition_reassignments::alter(cx, request))
            }
            RequestBody::ListPartitionReassignments(request) => {
                allowed!(call, admin, |cx, request| admin::partition_reassignments::list(cx, request))
            }
            RequestBody::DescribeClientQuotas(request) => {
                allowed!(call, admin, |cx, request| admin::client_quotas::describe(cx, request))
            }
            RequestBody::AlterClientQuotas(request) => {
                audited!(call, admin, |cx, request| admin::client_quotas::alter(cx, request))
            }
            RequestBody::UnregisterBroker(request) => {
                audited!(call, admin, |cx, request| admin::unregister_broker::handle(cx, request))
            }
            RequestBody::UpdateFeatures(request) => {
                audited!(call, admin, |cx, request| admin::update_features::handle(cx, request))
            }
            RequestBody::DescribeQuorum(request) => {
                allowed!(call, cluster, |cx, request| cluster::describe_quorum::handle(cx, request).await)
            }
            RequestBody::ListConfigResources(request) => {
                allowed!(call, admin, |cx, request| admin::list_config_resources::handle(cx, request))
            }
            RequestBody::DescribeConfigs(request) => {
                allowed!(call, admin, |cx, request| admin::describe_configs::handle(cx, request))
            }
            RequestBody::DescribeAcls(request) => {
                allowed!(call, admin, |cx, request| admin::acls::describe(cx, request))
            }
            RequestBody::CreateAcls(request) => audited!(call, admin, |cx, request| admin::acls::create(cx, request)),
            RequestBody::DeleteAcls(request) => audited!(call, admin, |cx, request| admin::acls::delete(cx, request)),
            RequestBody::CreateDelegationToken(request) => {
                audited!(call, admin, |cx, request| admin::delegation_tokens::create(cx, request))
            }
            RequestBody::RenewDelegationToken(request) => {
                audited!(call, admin, |cx, request| admin::delegation_tokens::renew(cx, request))
            }
            RequestBody::ExpireDelegationToken(request) => {
                audited!(call, admin, |cx, request| admin::delegation_tokens::expire(cx, request))
            }
            RequestBody::DescribeDelegationToken(request) => {
                allowed!(call, admin, |cx, request| admin::delegation_tokens::describe(cx, request))
            }
            RequestBody::DescribeUserScramCredentials(request) => {
                allowed!(call, admin, |cx, request| admin::user_scram_credentials::describe(cx, request))
            }
            RequestBody::AlterUserScramCredentials(request) => {
                audited!(call, admin, |cx, request| admin::user_scram_credentials::alter(cx, request))
            }
            RequestBody::ListTransactions(request) => {
                allowed!(call, admin, |_, request| admin::list_transactions::handle(request))
            }
        }
    }
}

/// Whether a request asks for what the metadata says.
fn reads_metadata(body: &RequestBody) -> bool {
    matches!(
        body,
        RequestBody::Metadata(_)
            | RequestBody::FindCoordinator(_)
            | RequestBody::OffsetFetch(_)
            | RequestBody::ListGroups(_)
            | RequestBody::DescribeGroups(_)
            | RequestBody::ConsumerGroupDescribe(_)
            | RequestBody::DescribeCluster(_)
            | RequestBody::DescribeTopicPartitions(_)
            | RequestBody::DescribeConfigs(_)
            | RequestBody::DescribeClientQuotas(_)
            | RequestBody::DescribeAcls(_)
            | RequestBody::DescribeDelegationToken(_)
            | RequestBody::DescribeUserScramCredentials(_)
            | RequestBody::ListConfigResources(_)
            | RequestBody::ListPartitionReassignments(_)
    )
}

/// The answer to a request that no handler sees.
pub(crate) fn respond<R: Encodable>(header: &RequestHeader, response: &R) -> Reply {
    frame(header.api_key, header.api_version, header.correlation_id, response, VecDeque::new())
}

/// The answer to an ApiVersions request of a version above ours (KIP-511).
pub(crate) fn newer_api_versions(correlation_id: i32) -> Reply {
    let response = cluster::api_versions::unsupported_version();
    frame(cluster::api_versions::KEY, 0, correlation_id, &response, VecDeque::new())
}

/// The answer to another node of the cluster, or why its connection has to end.
pub(crate) fn answer_node(correlation_id: i32, answer: Result<Bytes, String>) -> Reply {
    match answer {
        Ok(body) => Reply::Response(Outgoing::new(peer::response(correlation_id, &body), VecDeque::new())),
        Err(reason) => Reply::Close(reason),
    }
}

fn frame<R: Encodable>(
    api_key: i16,
    version: i16,
    correlation_id: i32,
    response: &R,
    files: VecDeque<FileSlice>,
) -> Reply {
    match frame::encode_response(api_key, version, correlation_id, response) {
        Ok(frame) => Reply::Response(Outgoing::new(frame, files)),
        Err(e) => {
            error!("{e}");
            Reply::Close(e.to_string())
        }
    }
}
