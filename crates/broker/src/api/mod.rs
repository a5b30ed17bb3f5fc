//! Dispatches decoded requests to their handlers and encodes the responses.
//!
//! Policy that applies to every API lives here: authorization, audit logging, quotas and request metrics. Handlers are
//! plain functions that take the latest version of a request and return the latest version of its response.

mod audited;
mod cost;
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
use crate::audit::Audit;
use crate::authorization::{Access, guards};
use crate::handlers::{Meter, RequestContext, Throttled, Timed, admin, cluster, data, group};
use crate::metrics::Metrics;
use crate::offload::offload_if_many;
use crate::origin::Origin;
use crate::quotas::ClientQuotas;

/// The action that the network layer takes after a request has been handled.
pub(crate) enum Reply {
    /// Send the response.
    Response(Outgoing),
    /// Send nothing, because the request was a Produce with `acks=0`.
    NoResponse,
    /// Close the connection without a response. The string is the reason.
    Close(String),
    /// Send the response, then close the connection. The string is the reason for closing.
    RespondAndClose(Outgoing, String),
}

impl Reply {
    /// Makes a `Response` close the connection after it is sent. Other replies are returned unchanged.
    pub(crate) fn and_close(self, reason: String) -> Self {
        match self {
            Reply::Response(response) => Reply::RespondAndClose(response, reason),
            other => other,
        }
    }
}

/// The result of handling one request.
pub(crate) struct HandledRequest {
    pub(crate) reply: Reply,
    /// How long to stop reading from the connection because the client is throttled (KIP-219).
    pub(crate) mute: Duration,
}

impl From<Reply> for HandledRequest {
    fn from(reply: Reply) -> Self {
        HandledRequest { reply, mute: Duration::ZERO }
    }
}

/// The request dispatcher, with the services that each family of handlers depends on.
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

/// Authorizes `$request`, runs the handler on the authorized part, and encodes the response, including the errors for
/// denied resources. `$cx` is bound to the handler's request context over `$services`.
macro_rules! allowed {
    ($call:ident, $services:expr, |$cx:pat_param, $request:ident| $handled:expr) => {
        match guards::guard($call.access.as_ref(), $request) {
            Ok(guards::Allowed { request: $request, permit, complete }) => {
                let $cx = &$call.handler_context($services, &permit);
                let mut response = $handled;
                complete(&mut response);
                $call.encode(response)
            }
            Err(response) => $call.encode(response),
        }
    };
}

/// Authorizes and handles a request, as the `allowed!` macro does, and also records its changes in the audit log. Used
/// for requests that modify state.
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

/// Per-request state that does not depend on the handler: the connection, the header, the ACLs and the quota meter.
struct ApiCall {
    origin: Origin,
    header: RequestHeader,
    access: Option<Arc<Access>>,
    meter: Option<Arc<Meter>>,
}

impl ApiCall {
    /// Returns the context for a handler. The `Permit` parameter proves that the request has passed its ACL checks.
    fn handler_context<'a, B>(&'a self, broker: &'a B, _: &guards::Permit) -> RequestContext<'a, B> {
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
        self.encode_with_files(response, VecDeque::new())
    }

    /// Sets the throttle time and encodes the response. `files` are the file ranges that fill the frame's holes
    /// (placeholders for record data), in order.
    fn encode_with_files<R: Encodable + Throttled>(&self, mut response: R, files: VecDeque<FileSlice>) -> Reply {
        response.set_throttle_time_ms(self.context(&()).charge_time());
        frame(self.header.api_key, self.header.api_version, self.header.correlation_id, &response, files)
    }
}

impl Api {
    /// Returns the committed metadata image without locking or blocking.
    pub(crate) fn image(&self) -> Arc<Image> {
        self.controller.image()
    }

    /// Handles one request. A Produce request appends its records when the returned future is first polled.
    pub(crate) fn handle(
        self: Arc<Self>,
        origin: Origin,
        header: RequestHeader,
        body: RequestBody,
    ) -> BoxFuture<'static, HandledRequest> {
        let start = Instant::now();
        let image = self.image();
        let (quotas, items) = (image.quotas().clone(), cost::items(&body, &image));
        // Follower fetches are exempt from client quotas, because a throttled follower would delay producers.
        let is_follower_fetch =
            || matches!(&body, RequestBody::Fetch(fetch) if data::fetch::is_from_follower(&self.data, &origin, fetch));
        let meter = (!quotas.is_empty() && !is_follower_fetch())
            .then(|| Arc::new(Meter::new(quotas, self.quotas.clone(), self.clock.clone())));
        let mut call = ApiCall { origin, header, access: None, meter: meter.clone() };
        let work = async move {
            offload_if_many(&self.cluster.env, items).await;
            let reply = match self.catch_up(&body).await {
                Ok(()) => {
                    // The metadata image is taken only after catching up with the quorum (`metadata.read.quorum`), so
                    // that the request is authorized against up-to-date ACLs.
                    let (config, image) = (self.cluster.settings.config(), self.image());
                    let api = (api::by_key(call.header.api_key).map_or("", |api| api.name), call.header.api_version);
                    call.access = Access::new(&call.origin, config, image, &self.audit, api);
                    self.dispatch(&call, body).await
                }
                Err(reason) => Reply::Close(reason),
            };
            self.metrics.record_request(call.header.api_key, start.elapsed());
            let throttle_ms = call.meter.as_ref().map_or(0, |meter| meter.throttle_ms());
            HandledRequest { reply, mute: Duration::from_millis(throttle_ms.max(0) as u64) }
        };
        match meter {
            None => Box::pin(work),
            Some(meter) => Box::pin(Timed { meter, work: Box::pin(work) }),
        }
    }

    /// If `metadata.read.quorum` is enabled and the request reads metadata, waits until the local image contains every
    /// change that was acknowledged before the request arrived.
    async fn catch_up(&self, body: &RequestBody) -> Result<(), String> {
        if !reads_metadata(body) || !self.cluster.settings.config().metadata_read_quorum {
            return Ok(());
        }
        let caught_up = self.controller.catch_up().await;
        caught_up.map_err(|error| {
            format!("cannot confirm with the controller that this broker's cluster metadata is up to date: {error}")
        })
    }

    async fn dispatch(&self, call: &ApiCall, body: RequestBody) -> Reply {
        let Api { data, group, cluster, admin, .. } = self;
        match body {
            RequestBody::Produce(mut request) => {
                let (permit, denied) = guards::guard_produce(call.access.as_ref(), &mut request);
                let data = &call.handler_context(data, &permit);
                match data::produce::handle(data, request).await {
                    data::produce::ProduceReply::Response(mut response) => {
                        response.responses.extend(denied);
                        call.encode(response)
                    }
                    // With `acks=0` there is no response, so closing the connection is the only way to report the
                    // error.
                    data::produce::ProduceReply::NoResponse if !denied.is_empty() => {
                        let reason =
                            "produce request with acks=0 rejected: unknown topic or topic authorization failed";
                        Reply::Close(reason.to_owned())
                    }
                    data::produce::ProduceReply::NoResponse => {
                        data.charge_time();
                        Reply::NoResponse
                    }
                    data::produce::ProduceReply::Close(reason) => Reply::Close(reason),
                }
            }
            RequestBody::Fetch(request) => {
                let (response, files) =
                    data::fetch::handle(&call.handler_context(data, &guards::guard_fetch(&request)), request).await;
                call.encode_with_files(response, files)
            }
            RequestBody::ListOffsets(request) => {
                allowed!(call, data, |cx, request| data::list_offsets::handle(cx, request).await)
            }
            RequestBody::OffsetForLeaderEpoch(request) => {
                allowed!(call, data, |cx, request| data::offset_for_leader_epoch::handle(cx, request).await)
            }
            RequestBody::DeleteRecords(request) => {
                audited!(call, data, |cx, request| data::delete_records::handle(cx, request))
            }
            RequestBody::InitProducerId(request) => {
                allowed!(call, data, |cx, request| data::init_producer_id::handle(cx, request).await)
            }
            RequestBody::Metadata(mut request) => {
                cluster::metadata::normalize_topic_list(&mut request, call.header.api_version);
                match guards::guard_metadata(call.access.as_ref(), &mut request) {
                    (permit, None) => {
                        call.encode(cluster::metadata::handle(&call.handler_context(cluster, &permit), request).await)
                    }
                    (permit, Some(complete)) => {
                        let mut response = cluster::metadata::handle(&call.handler_context(cluster, &permit), request)
                            .await
                            .into_response();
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
                allowed!(call, group, |cx, request| group::offset_fetch::handle(cx, request).await)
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
            // The network layer handles SASL requests that are part of an authentication exchange. Any that get here
            // are out of sequence.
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
                allowed!(call, admin, |cx, request| admin::describe_producers::handle(cx, request).await)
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

/// Returns whether the request reads cluster metadata. With `metadata.read.quorum=true`, such a request first confirms
/// with a majority of voters that this node's metadata is up to date.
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

/// Encodes the response to a request that bypasses authorization and the API handlers, such as a SASL request.
pub(crate) fn respond<R: Encodable>(header: &RequestHeader, response: &R) -> Reply {
    frame(header.api_key, header.api_version, header.correlation_id, response, VecDeque::new())
}

/// Returns the v0 `UNSUPPORTED_VERSION` response to an ApiVersions request whose version is newer than the broker
/// supports (KIP-511).
pub(crate) fn unsupported_api_versions(correlation_id: i32) -> Reply {
    let response = cluster::api_versions::unsupported_version();
    frame(cluster::api_versions::KEY, 0, correlation_id, &response, VecDeque::new())
}

/// Frames the response to an internal request from another node, or closes the connection if `result` is an error.
pub(crate) fn respond_to_peer(correlation_id: i32, result: Result<Bytes, String>) -> Reply {
    match result {
        Ok(body) => Reply::Response(Outgoing::new(peer::response(correlation_id, &body), VecDeque::new())),
        Err(reason) => Reply::Close(reason),
    }
}

/// Encodes a response frame. If encoding fails, logs the error and closes the connection.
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
            error!("failed to encode a response, closing the connection: {e}");
            Reply::Close(e.to_string())
        }
    }
}
