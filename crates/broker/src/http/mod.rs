//! The HTTP server. It serves health checks (`/livez`, `/readyz`, `/safe-to-stop`) and Prometheus metrics (`/metrics`)
//! itself, and passes all other requests to the routes of the HTTP API and the console.

mod activity;
mod caller;
mod cluster;
mod exposition;
mod gateway;
mod health;
mod lag;
mod node;
mod partitions;
mod quorum;
mod requests;
mod scrape;
mod server;
mod snapshot;
mod unsent;

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use chronik_env::{Env, net, task};
use chronik_metadata_log::ControllerHandle;
use chronik_security::acl::{CLUSTER_NAME, Operation, ResourceType};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use tokio::sync::{Mutex, oneshot};
use tokio::time::{Instant, timeout};

use self::activity::Activity;
pub use self::activity::{
    Lag, LagAmount, LagSample, NodeStatus, Rates, ReplicaActivity, Report, ReportQuery, TopicActivity, TrafficSample,
};
pub use self::caller::{AuthError, Caller, Credentials, HttpConnection, Login, Permissions};
use self::exposition::Format;
pub use self::gateway::Gateway;
use self::lag::AppendTimes;
use self::unsent::UnsentResponses;
pub use self::unsent::{ResponseCharge, ResponseMeter};
use crate::cluster::reconciler::Reconciler;
use crate::context::settings::LiveSettings;
use crate::groups::Groups;
use crate::kafka::handlers::data::FetchSessions;
use crate::log_dir::DataDir;
use crate::network::Network;
use crate::partitions::{Partitions, ProducerBudget};

/// The time limit for collecting the metrics that depend on the disk, after which `/metrics` responds without them. It
/// is half of Prometheus's default scrape timeout.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(5);

/// The broker components that the HTTP endpoints report on.
pub(crate) struct MonitoredBroker {
    pub(crate) env: Env,
    pub(crate) settings: Arc<LiveSettings>,
    pub(crate) controller: ControllerHandle,
    pub(crate) reconciler: Arc<Reconciler>,
    pub(crate) dir: Arc<DataDir>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) producer_budget: Arc<ProducerBudget>,
    pub(crate) groups: Arc<Groups>,
    pub(crate) fetch_sessions: Arc<FetchSessions>,
    pub(crate) network: Arc<Network>,
    /// Lock that lets only one metrics scrape at a time scan the partition logs, because the scan occupies a thread of
    /// the blocking pool.
    pub(crate) log_scan_lock: Arc<Mutex<()>>,
    /// Whether a readiness probe has found all of this broker's replicas in sync.
    pub(crate) has_caught_up: AtomicBool,
    pub(crate) append_times: parking_lot::Mutex<AppendTimes>,
    pub(crate) unsent: Arc<UnsentResponses>,
}

/// The state of the HTTP server, which startup fills in.
pub(crate) struct HttpState {
    /// The broker, once it has loaded the cluster metadata.
    pub(crate) broker: OnceLock<Arc<MonitoredBroker>>,
    pub(crate) unsent: Arc<UnsentResponses>,
    /// The routes of the API and the console. They are built on first use, so that they cost nothing until then.
    extension: OnceLock<LazyLock<Router, Box<dyn FnOnce() -> Router + Send>>>,
}

impl HttpState {
    pub(crate) fn new(memory_limit_bytes: Option<u64>) -> Self {
        let unsent = Arc::new(UnsentResponses::new(memory_limit_bytes));
        HttpState { broker: OnceLock::new(), unsent, extension: OnceLock::new() }
    }

    /// Starts the activity reports, and passes requests for unknown paths to the router that `routes` returns.
    pub(crate) fn extend(&self, addresses: &[SocketAddr], routes: fn(Gateway) -> Router) {
        if let Some(broker) = self.broker.get() {
            self.extension.get_or_init(|| {
                let gateway = Gateway::new(Activity::start(broker.clone()), addresses.to_vec());
                LazyLock::new(Box::new(move || routes(gateway)))
            });
        }
    }
}

/// The response of all endpoints except `/livez` until the cluster metadata is loaded.
const STARTING: (StatusCode, &str) = (StatusCode::SERVICE_UNAVAILABLE, "starting: waiting for cluster metadata\n");

/// Spawns a task that serves HTTP until the broker stops.
pub(crate) fn serve(network: &Arc<Network>, state: &Arc<HttpState>, listener: Box<dyn net::Listener>) {
    let routes = Router::new()
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/safe-to-stop", get(safe_to_stop))
        .route("/metrics", get(metrics))
        .fallback(extension)
        .layer(middleware::from_fn_with_state(network.clone(), check_host))
        .layer(middleware::from_fn(meter_response))
        .layer(middleware::from_fn_with_state(state.clone(), count_response))
        .with_state(state.clone());
    let accept = server::accept(network.clone(), listener, routes, state.unsent.clone());
    network.stop.spawn(&*network.env.tasks, Box::pin(accept));
}

async fn meter_response(Extension(meter): Extension<ResponseMeter>, request: Request, next: Next) -> Response {
    next.run(request).await.map(|body| meter.wrap(body))
}

async fn count_response(State(state): State<Arc<HttpState>>, request: Request, next: Next) -> Response {
    let response = next.run(request).await;
    if let Some(broker) = state.broker.get() {
        *broker.network.metrics.http_responses.lock().entry(response.status().as_u16()).or_default() += 1;
    }
    response
}

/// Rejects a request whose `Host` header is not a name of this node, which prevents DNS rebinding attacks. A request
/// without the header is accepted, because browsers always send it.
async fn check_host(State(network): State<Arc<Network>>, request: Request, next: Next) -> Response {
    let config = network.settings.config();
    let own_name = network.env.net.host_name();
    let mut hosts = request.headers().get_all(header::HOST).iter();
    if hosts.all(|host| host.to_str().is_ok_and(|host| config.accepts_http_host(host, &own_name))) {
        return next.run(request).await;
    }
    (StatusCode::FORBIDDEN, "unknown host name in the Host header; add it to http.allowed.hosts\n").into_response()
}

/// Handles the liveness probe, which always succeeds.
async fn livez() -> &'static str {
    "ok\n"
}

async fn readyz(State(state): State<Arc<HttpState>>) -> Response {
    let Some(broker) = state.broker.get() else { return STARTING.into_response() };
    match health::unready_reason(broker) {
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response(),
        None => "ready\n".into_response(),
    }
}

async fn safe_to_stop(
    State(state): State<Arc<HttpState>>,
    Extension(connection): Extension<HttpConnection>,
    headers: HeaderMap,
) -> Response {
    let Some(broker) = state.broker.get() else { return STARTING.into_response() };
    match deny(broker, &connection, &headers, "GET /safe-to-stop").await {
        Some(denial) => denial,
        None => health::stop_safety(broker).await.into_response(),
    }
}

/// Returns the error response if `http.security.listener.name` is set and the client lacks Describe permission on the
/// cluster. `request` names the endpoint in the audit log.
async fn deny(
    broker: &MonitoredBroker,
    connection: &HttpConnection,
    headers: &HeaderMap,
    request: &'static str,
) -> Option<Response> {
    broker.settings.config().http_security_listener?;
    let may_describe = |caller: &Caller| {
        let permissions = caller.permissions(broker.controller.image(), request);
        permissions.authorize(Operation::Describe, ResourceType::Cluster, CLUSTER_NAME)
    };
    let status = match connection.authenticate(Credentials::from_headers(headers)).await {
        Ok(caller) if may_describe(&caller) => return None,
        Ok(_) => StatusCode::FORBIDDEN,
        Err(AuthError::Missing | AuthError::Invalid) => StatusCode::UNAUTHORIZED,
    };
    let body = "this endpoint requires an authenticated user with Describe permission on the cluster\n";
    Some((status, [(header::WWW_AUTHENTICATE, "Basic realm=\"chronik\"")], body).into_response())
}

/// Handles a request for the API or the console on a bulk thread, because it can take milliseconds of CPU time.
async fn extension(
    State(state): State<Arc<HttpState>>,
    Extension(connection): Extension<HttpConnection>,
    request: Request,
) -> Response {
    let (mut respond, response) = oneshot::channel();
    connection.network.env.tasks.spawn_bulk(Box::pin(async move {
        let Some(routes) = state.extension.get().map(|routes| Router::clone(routes)) else { return };
        tokio::select! {
            biased;
            // Otherwise, the requests of clients that have disconnected could accumulate without limit.
            () = respond.closed() => {}
            Ok(response) = TowerToHyperService::new(routes).call(request) => drop(respond.send(response)),
        }
    }));
    response
        .await
        .unwrap_or_else(|_| (StatusCode::SERVICE_UNAVAILABLE, "this node is starting or stopping\n").into_response())
}

async fn metrics(
    State(state): State<Arc<HttpState>>,
    Extension(connection): Extension<HttpConnection>,
    headers: HeaderMap,
) -> Response {
    let Some(broker) = state.broker.get() else { return STARTING.into_response() };
    if let Some(denial) = deny(broker, &connection, &headers, "GET /metrics").await {
        return denial;
    }
    let format = Format::from_accept_header(headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok()));
    let collect = async {
        // Scrapes run one at a time because they use the small blocking thread pool that the broker also needs. A
        // scrape that is canceled while it waits for its turn never starts.
        let lock = broker.log_scan_lock.clone().lock_owned().await;
        broker.unsent.reclaim(Instant::now());
        let shared = broker.clone();
        let work = move || {
            let text = scrape::render(&shared, format);
            drop(lock);
            text
        };
        task::blocking(&*broker.env.tasks, work).await
    };
    let text = match timeout(SCRAPE_TIMEOUT, collect).await {
        Ok(Some(text)) => text,
        Ok(None) => return StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        // A failed scrape would hide the metrics that report the stalled disk.
        Err(_) => scrape::render_without_disk(broker, format),
    };
    ([(header::CONTENT_TYPE, format.content_type())], text).into_response()
}
