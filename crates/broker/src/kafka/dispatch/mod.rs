//! Dispatches decoded requests to their handlers and encodes the responses.
//!
//! This module applies each API's [`Handler`] definition: its cost, read policy, guard, audit and throttling. It knows
//! no individual API.

mod outgoing;

use std::borrow::BorrowMut;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_env::clock::Clock;
use chronik_env::fs::FileSlice;
use chronik_env::net::BoxFuture;
use chronik_metadata::Image;
use chronik_metadata_log::{ControllerHandle, ReadMark};
use chronik_protocol::Encodable;
use chronik_protocol::api::{self, RequestBody};
use chronik_protocol::frame::{self, RequestHeader};
use chronik_protocol::{messages, peer};
use tokio::time::Instant;
use tracing::error;

pub(crate) use self::outgoing::Outgoing;
use crate::access::audit::Audit;
use crate::access::authorization::Access;
use crate::context::origin::Origin;
use crate::kafka::handlers::definition::{Handler, Outcome, Output, Reads, authorize, policy};
use crate::kafka::handlers::{Meter, RequestContext, Throttled, admin, cluster, data, group};
use crate::limits::offload::offload_if_many;
use crate::limits::quotas::ClientQuotas;
use crate::metrics::Metrics;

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

macro_rules! families {
    ($($family:ident)*) => { $(
        impl AsRef<$family::Services> for Api {
            fn as_ref(&self) -> &$family::Services {
                &self.$family
            }
        }
    )* };
}

families!(data group cluster admin);

/// Per-request state that does not depend on the handler: the connection, the header, the ACLs and the quota meter.
struct ApiCall {
    origin: Origin,
    header: RequestHeader,
    access: Option<Arc<Access>>,
    meter: Option<Arc<Meter>>,
}

impl ApiCall {
    /// Returns the name and the version of the API.
    fn api(&self) -> (&'static str, i16) {
        (api::by_key(self.header.api_key).map_or("", |api| api.name), self.header.api_version)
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

    /// Charges the request's thread time to the client's quota, sets the throttle time, counts the response's errors
    /// and encodes it.
    fn reply<R: Throttled>(
        &self,
        metrics: &Metrics,
        outcome: Outcome<impl Encodable + BorrowMut<R::Response>>,
    ) -> Reply {
        let RequestHeader { api_key, api_version, correlation_id, .. } = self.header;
        match outcome {
            Outcome::Response(mut response, files) => {
                R::set_throttle_time_ms(response.borrow_mut(), self.context(&()).charge_time());
                metrics.record_errors(api_key, response.borrow_mut());
                frame(api_key, api_version, correlation_id, &response, files)
            }
            Outcome::Unsent(mut response, close_reason) => {
                self.context(&()).charge_time();
                metrics.record_errors(api_key, response.borrow_mut());
                close_reason.map_or(Reply::NoResponse, Reply::Close)
            }
            Outcome::Close(reason) => Reply::Close(reason),
        }
    }
}

impl Api {
    /// Returns the committed metadata image by which clients are authenticated and authorized. It has no groups or
    /// transactions, because a client decides how long a login, a fetch or a join keeps it.
    pub(crate) fn image(&self) -> Arc<Image> {
        self.controller.cluster_image()
    }

    /// Handles one request. A Produce request appends its records when the returned future is first polled.
    pub(crate) fn handle(
        self: Arc<Self>,
        origin: Origin,
        header: RequestHeader,
        body: RequestBody,
    ) -> BoxFuture<'static, HandledRequest> {
        let start = Instant::now();
        let image = self.controller.image();
        let quotas = image.quotas().clone();
        let items = cost(&body, &image);
        let meter = (!quotas.is_empty() && self.is_throttled(&origin, &body))
            .then(|| Arc::new(Meter::new(quotas, self.quotas.clone(), self.clock.clone())));
        let mut call = ApiCall { origin, header, access: None, meter: meter.clone() };
        let work = async move {
            offload_if_many(&self.cluster.env, items).await;
            let reply = match self.catch_up(call.header.api_key, call.origin.received).await {
                Ok(()) => {
                    // The metadata image is taken only after catching up with the quorum (`metadata.read.quorum`), so
                    // that the request is authorized against up-to-date ACLs.
                    let config = self.cluster.settings.config();
                    let image = self.image();
                    call.access = Access::new(&call.origin, config, image, &self.audit, call.api());
                    self.dispatch(&call, body).await
                }
                Err(reason) => Reply::Close(reason),
            };
            self.metrics.record_request(call.header.api_key, start.elapsed());
            let throttle_ms = call.meter.as_ref().map_or(0, |meter| meter.throttle_ms());
            if throttle_ms > 0 {
                self.metrics.throttled_requests.inc();
            }
            HandledRequest { reply, mute: Duration::from_millis(throttle_ms.max(0) as u64) }
        };
        match meter {
            None => Box::pin(work),
            Some(meter) => meter.timed(Box::pin(work)),
        }
    }

    /// If `metadata.read.quorum` is enabled and the request reads metadata, waits until the local image contains every
    /// change that was acknowledged before the request arrived.
    async fn catch_up(&self, api_key: i16, received: ReadMark) -> Result<(), String> {
        let reads_metadata = policy(api_key).is_some_and(|policy| policy.reads == Reads::Quorum);
        if !reads_metadata || !self.cluster.settings.config().metadata_read_quorum {
            return Ok(());
        }
        let caught_up = self.controller.catch_up_to(received).await;
        caught_up.map_err(|error| {
            format!("cannot confirm with the controller that this broker's cluster metadata is up to date: {error}")
        })
    }
}

macro_rules! dispatch {
    ($($name:ident($request:ident) $versions:expr,)*) => {
        fn cost(body: &RequestBody, image: &Image) -> usize {
            match body { $(RequestBody::$name(request) => messages::$request::COST(request, image),)* }
        }

        impl Api {
            fn is_throttled(&self, origin: &Origin, body: &RequestBody) -> bool {
                match body { $(RequestBody::$name(request) => {
                    messages::$request::THROTTLING.applies(self.as_ref(), origin, request)
                })* }
            }

            async fn dispatch(&self, call: &ApiCall, body: RequestBody) -> Reply {
                let access = call.access.as_ref();
                let config = || self.cluster.settings.config();
                let open = || Access::unconditional(&call.origin, config(), self.image(), &self.audit, call.api());
                match body { $(RequestBody::$name(request) => match authorize(request, access, &open) {
                    Ok((permit, finisher)) => {
                        let cx = call.context(self.as_ref());
                        let output = messages::$request::handle(&cx, permit).await;
                        call.reply::<messages::$request>(&self.metrics, output.finish(finisher))
                    }
                    Err(outcome) => call.reply::<messages::$request>(&self.metrics, outcome),
                },)* }
            }
        }
    };
}

chronik_protocol::with_apis!(dispatch);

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
