//! From a decoded request to its handler, and from the handler's answer to a frame. Policy common to all APIs lives here;
//! handlers are plain functions from the newest request shape to the newest response shape.

mod audited;
mod guards;
mod outgoing;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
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
    /// Whether others serve in place of this broker, whatever its metadata say. A consumer that stayed would wait for ever.
    pub(crate) is_relieved: Arc<AtomicBool>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) controller: ControllerHandle,
    pub(crate) quotas: Arc<ClientQuotas>,
    pub(crate) metrics: Arc<Metrics>,
}

/// Has a handler answer what of a request is allowed.
macro_rules! allowed {
    ($call:ident, $request:ident => $handled:expr) => {
        match guards::guard($call.access.as_ref(), $request) {
            Ok(guards::Allowed { request: $request, complete }) => {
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
    ($call:ident, $request:ident => $handled:expr) => {
        allowed!($call, $request => audited::audited($call.access.as_ref(), $request, |$request| $handled).await)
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
    fn to<'a, B>(&'a self, broker: &'a B) -> RequestContext<'a, B> {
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
        response.set_throttle_time_ms(self.to(&()).charge_time());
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
        if self.is_relieved.load(Ordering::Relaxed) {
            return Box::pin(async { Reply::Close("the disk is full, and other brokers serve".to_owned()).into() });
        }
        let began = Instant::now();
        let quotas = self.image().quotas().clone();
        let meter = (!quotas.is_empty()).then(|| Arc::new(Meter::new(quotas, self.quotas.clone(), self.clock.clone())));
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
        let (data, group) = (&call.to(&self.data), &call.to(&self.group));
        let (cluster, admin) = (&call.to(&self.cluster), &call.to(&self.admin));
        match body {
            RequestBody::Produce(mut request) => {
                let access = call.access.as_ref();
                let refused = access.map_or(Vec::new(), |access| guards::guard_produce(access, &mut request));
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
                let (response, files) = data::fetch::handle(data, request).await;
                call.encode_with(response, files)
            }
            RequestBody::ListOffsets(request) => allowed!(call, request => data::list_offsets::handle(data, request)),
            RequestBody::OffsetForLeaderEpoch(request) => {
                allowed!(call, request => data::offset_for_leader_epoch::handle(data, request))
            }
            RequestBody::DeleteRecords(request) => {
                audited!(call, request => data::delete_records::handle(data, request))
            }
            RequestBody::InitProducerId(request) => {
                allowed!(call, request => data::init_producer_id::handle(data, request).await)
            }
            RequestBody::Metadata(mut request) => {
                cluster::metadata::say_all(&mut request, call.header.api_version);
                // Whoever may see everything gets the answer that was made for others like it.
                match call.access.as_ref().filter(|access| !access.is_unlimited()) {
                    None => call.encode(cluster::metadata::handle(cluster, request).await),
                    Some(access) => {
                        let refused = guards::guard_metadata(access, &mut request);
                        let mut response = cluster::metadata::handle(cluster, request).await.whole();
                        guards::describe_metadata(access, &mut response);
                        response.topics.extend(refused);
                        call.encode(response)
                    }
                }
            }
            RequestBody::JoinGroup(request) => {
                allowed!(call, request => group::join_group::handle(group, request).await)
            }
            RequestBody::SyncGroup(request) => {
                allowed!(call, request => group::sync_group::handle(group, request).await)
            }
            RequestBody::Heartbeat(request) => {
                allowed!(call, request => group::heartbeat::handle(group, request).await)
            }
            RequestBody::LeaveGroup(request) => {
                allowed!(call, request => group::leave_group::handle(group, request).await)
            }
            RequestBody::OffsetCommit(request) => {
                allowed!(call, request => group::offset_commit::handle(group, request).await)
            }
            RequestBody::OffsetFetch(request) => allowed!(call, request => group::offset_fetch::handle(group, request)),
            RequestBody::OffsetDelete(request) => {
                audited!(call, request => group::offset_delete::handle(group, request))
            }
            RequestBody::DescribeGroups(request) => {
                allowed!(call, request => group::describe_groups::handle(group, request))
            }
            RequestBody::ListGroups(request) => allowed!(call, request => group::list_groups::handle(group, request)),
            RequestBody::ConsumerGroupHeartbeat(request) => {
                allowed!(call, request => group::consumer_group_heartbeat::handle(group, request).await)
            }
            RequestBody::ConsumerGroupDescribe(request) => {
                allowed!(call, request => group::consumer_group_describe::handle(group, request))
            }
            RequestBody::DeleteGroups(request) => {
                audited!(call, request => group::delete_groups::handle(group, request))
            }
            RequestBody::FindCoordinator(request) => {
                allowed!(call, request => cluster::find_coordinator::handle(cluster, request))
            }
            // A listener that asks who its clients are takes them before this.
            RequestBody::SaslHandshake(_) => respond(&call.header, &cluster::sasl::handshake()),
            RequestBody::SaslAuthenticate(_) => respond(&call.header, &cluster::sasl::authenticate()),
            RequestBody::ApiVersions(request) => call.encode(cluster::api_versions::handle(cluster, request)),
            RequestBody::DescribeCluster(request) => {
                allowed!(call, request => cluster::describe_cluster::handle(cluster, request))
            }
            RequestBody::DescribeTopicPartitions(request) => {
                allowed!(call, request => cluster::describe_topic_partitions::handle(cluster, request))
            }
            RequestBody::CreateTopics(request) => {
                audited!(call, request => admin::create_topics::handle(admin, request))
            }
            RequestBody::DeleteTopics(request) => {
                audited!(call, request => admin::delete_topics::handle(admin, request))
            }
            RequestBody::CreatePartitions(request) => {
                audited!(call, request => admin::create_partitions::handle(admin, request))
            }
            RequestBody::AlterConfigs(request) => {
                audited!(call, request => admin::alter_configs::handle(admin, request))
            }
            RequestBody::IncrementalAlterConfigs(request) => {
                audited!(call, request => admin::incremental_alter_configs::handle(admin, request))
            }
            RequestBody::AlterReplicaLogDirs(request) => {
                allowed!(call, request => admin::alter_replica_log_dirs::handle(admin, request))
            }
            RequestBody::DescribeLogDirs(request) => {
                allowed!(call, request => admin::describe_log_dirs::handle(admin, request).await)
            }
            RequestBody::DescribeProducers(request) => {
                allowed!(call, request => admin::describe_producers::handle(admin, request))
            }
            RequestBody::ElectLeaders(request) => {
                audited!(call, request => admin::elect_leaders::handle(admin, request))
            }
            RequestBody::AlterPartitionReassignments(request) => {
                audited!(call, request => admin::partition_reassignments::alter(admin, request))
            }
            RequestBody::ListPartitionReassignments(request) => {
                allowed!(call, request => admin::partition_reassignments::list(admin, request))
            }
            RequestBody::DescribeClientQuotas(request) => {
                allowed!(call, request => admin::client_quotas::describe(admin, request))
            }
            RequestBody::AlterClientQuotas(request) => {
                audited!(call, request => admin::client_quotas::alter(admin, request))
            }
            RequestBody::UnregisterBroker(request) => {
                audited!(call, request => admin::unregister_broker::handle(admin, request))
            }
            RequestBody::UpdateFeatures(request) => {
                audited!(call, request => admin::update_features::handle(admin, request))
            }
            RequestBody::DescribeQuorum(request) => {
                allowed!(call, request => cluster::describe_quorum::handle(cluster, request).await)
            }
            RequestBody::ListConfigResources(request) => {
                allowed!(call, request => admin::list_config_resources::handle(admin, request))
            }
            RequestBody::DescribeConfigs(request) => {
                allowed!(call, request => admin::describe_configs::handle(admin, request))
            }
            RequestBody::DescribeAcls(request) => allowed!(call, request => admin::acls::describe(admin, request)),
            RequestBody::CreateAcls(request) => audited!(call, request => admin::acls::create(admin, request)),
            RequestBody::DeleteAcls(request) => audited!(call, request => admin::acls::delete(admin, request)),
            RequestBody::CreateDelegationToken(request) => {
                audited!(call, request => admin::delegation_tokens::create(admin, request))
            }
            RequestBody::RenewDelegationToken(request) => {
                audited!(call, request => admin::delegation_tokens::renew(admin, request))
            }
            RequestBody::ExpireDelegationToken(request) => {
                audited!(call, request => admin::delegation_tokens::expire(admin, request))
            }
            RequestBody::DescribeDelegationToken(request) => {
                allowed!(call, request => admin::delegation_tokens::describe(admin, request))
            }
            RequestBody::DescribeUserScramCredentials(request) => {
                allowed!(call, request => admin::user_scram_credentials::describe(admin, request))
            }
            RequestBody::AlterUserScramCredentials(request) => {
                audited!(call, request => admin::user_scram_credentials::alter(admin, request))
            }
            RequestBody::ListTransactions(request) => {
                allowed!(call, request => admin::list_transactions::handle(request))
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
