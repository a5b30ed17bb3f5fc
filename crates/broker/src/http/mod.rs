//! The HTTP server for health checks (`/livez`, `/readyz`, `/safe-to-stop`) and Prometheus metrics (`/metrics`).

mod caller;
mod cluster;
mod exposition;
mod health;
mod node;
mod partitions;
mod quorum;
mod requests;
mod scrape;
mod server;
mod snapshot;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use chronik_env::{Env, net, task};
use chronik_quorum::ControllerHandle;
use tokio::sync::Mutex;

use self::caller::Caller;
use self::exposition::Format;
use self::snapshot::AppendTimes;
use crate::audit::Audit;
use crate::backpressure::{RequestMemory, ResponseMemory};
use crate::directory::DataDir;
use crate::groups::Groups;
use crate::handlers::data::FetchSessions;
use crate::metrics::Metrics;
use crate::network::{Connections, Network, TlsListeners};
use crate::partitions::Partitions;
use crate::reconciler::Reconciler;
use crate::settings::LiveSettings;
use crate::state::SharedState;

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
    pub(crate) groups: Arc<Groups>,
    pub(crate) fetch_sessions: Arc<FetchSessions>,
    pub(crate) connections: Arc<Connections>,
    pub(crate) tls: Arc<TlsListeners>,
    pub(crate) requests: Arc<RequestMemory>,
    pub(crate) responses: Arc<ResponseMemory>,
    pub(crate) metrics: Arc<Metrics>,
    /// Lock that lets only one metrics scrape at a time scan the partition logs, because the scan occupies a thread of
    /// the blocking pool.
    pub(crate) log_scan_lock: Arc<Mutex<()>>,
    pub(crate) audit: Arc<Audit>,
    pub(crate) state: SharedState,
    /// Whether a readiness probe has found all of this broker's replicas in sync.
    pub(crate) has_caught_up: AtomicBool,
    /// The record append times that the previous scrape looked up, cached for computing consumer lag in seconds.
    pub(crate) append_times: parking_lot::Mutex<AppendTimes>,
}

/// The state of the HTTP server. It is empty until the broker has loaded the cluster metadata.
pub(crate) type HttpState = Arc<OnceLock<Arc<MonitoredBroker>>>;

/// The response of all endpoints except `/livez` until the cluster metadata is loaded.
const STARTING: (StatusCode, &str) = (StatusCode::SERVICE_UNAVAILABLE, "starting: waiting for cluster metadata\n");

/// Spawns a task that serves HTTP until the broker stops.
pub(crate) fn serve(network: &Arc<Network>, broker: &HttpState, listener: Box<dyn net::Listener>) {
    let routes = Router::new()
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/safe-to-stop", get(safe_to_stop))
        .route("/metrics", get(metrics))
        .layer(middleware::from_fn_with_state(network.clone(), check_host))
        .with_state(broker.clone());
    let shared = network.clone();
    network.stop.spawn(&*network.env.tasks, Box::pin(async move { server::accept(&shared, listener, routes).await }));
}

/// Rejects a request whose `Host` header is not a name of this node, which prevents DNS rebinding attacks. A request
/// without the header is accepted, because browsers always send it.
async fn check_host(State(network): State<Arc<Network>>, request: Request, next: Next) -> Response {
    let (config, own_name) = (network.settings.config(), network.env.net.host_name());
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

async fn readyz(State(broker): State<HttpState>) -> Response {
    broker.get().map_or_else(|| STARTING.into_response(), |broker| health::readiness(broker).into_response())
}

async fn safe_to_stop(
    State(broker): State<HttpState>,
    Extension(caller): Extension<Option<Caller>>,
    headers: HeaderMap,
) -> Response {
    let Some(broker) = broker.get() else { return STARTING.into_response() };
    match deny(broker, caller, &headers, "GET /safe-to-stop").await {
        Some(denial) => denial,
        None => health::stop_safety(broker).await.into_response(),
    }
}

/// Returns the error response if the caller may not see the names of topics and groups.
async fn deny(
    broker: &MonitoredBroker,
    caller: Option<Caller>,
    headers: &HeaderMap,
    request: &'static str,
) -> Option<Response> {
    let status = caller?.authorize(headers, broker.controller.image(), request).await.err()?;
    let body = "this endpoint requires an authenticated user with Describe permission on the cluster\n";
    Some((status, [(header::WWW_AUTHENTICATE, "Basic realm=\"chronik\"")], body).into_response())
}

async fn metrics(
    State(broker): State<HttpState>,
    Extension(caller): Extension<Option<Caller>>,
    headers: HeaderMap,
) -> Response {
    let Some(broker) = broker.get() else { return STARTING.into_response() };
    if let Some(denial) = deny(broker, caller, &headers, "GET /metrics").await {
        return denial;
    }
    let format = Format::from_accept_header(headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok()));
    let collect = async {
        // Scrapes run one at a time because they use the small blocking thread pool that the broker also needs. A
        // scrape that is canceled while it waits for its turn never starts.
        let lock = broker.log_scan_lock.clone().lock_owned().await;
        let shared = broker.clone();
        let work = move || {
            let text = scrape::render(&shared, format);
            drop(lock);
            text
        };
        task::blocking(&*broker.env.tasks, work).await
    };
    let text = match tokio::time::timeout(SCRAPE_TIMEOUT, collect).await {
        Ok(Some(text)) => text,
        Ok(None) => return StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        // A failed scrape would hide the metrics that report the stalled disk.
        Err(_) => scrape::render_without_disk(broker, format),
    };
    ([(header::CONTENT_TYPE, format.content_type())], text).into_response()
}
