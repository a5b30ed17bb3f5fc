//! The HTTP listener: health checks and metrics.

mod caller;
mod exposition;
mod kafka;
mod quorum;
mod scrape;
mod server;
mod snapshot;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use chronik_env::{Env, net, task};
use chronik_quorum::ControllerHandle;
use tokio::sync::{Mutex, watch};

use self::caller::Caller;
use self::exposition::Format;
use self::snapshot::AppendedAt;
use crate::backpressure::{RequestMemory, ResponseMemory};
use crate::cluster::Reconciler;
use crate::directory::DataDir;
use crate::groups::Groups;
use crate::handlers::data::FetchSessions;
use crate::metrics::Metrics;
use crate::network::{Connections, Network};
use crate::partitions::Partitions;
use crate::settings::LiveSettings;

/// How long metrics may take to be gathered.
const GATHERING: Duration = Duration::from_secs(10);

/// All that can be looked at.
pub(crate) struct Monitored {
    pub(crate) env: Env,
    pub(crate) settings: Arc<LiveSettings>,
    pub(crate) controller: ControllerHandle,
    pub(crate) reconciler: Arc<Reconciler>,
    pub(crate) dir: Arc<DataDir>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) groups: Arc<Groups>,
    pub(crate) fetch_sessions: Arc<FetchSessions>,
    pub(crate) connections: Arc<Connections>,
    pub(crate) requests: Arc<RequestMemory>,
    pub(crate) responses: Arc<ResponseMemory>,
    pub(crate) metrics: Arc<Metrics>,
    /// Held while one of the threads that may block looks at all logs for somebody.
    pub(crate) surveying: Arc<Mutex<()>>,
    /// Set once the broker serves, and until it stops.
    pub(crate) ready: Arc<AtomicBool>,
    /// Whether this node is cut off from the others.
    pub(crate) cut_off: watch::Receiver<bool>,
    /// What the last scrape found, for the next.
    pub(crate) appended_at: parking_lot::Mutex<AppendedAt>,
}

/// What is shown of a broker, once there is something.
pub(crate) type Shown = Arc<OnceLock<Arc<Monitored>>>;

/// What is answered before that.
const STARTING: (StatusCode, &str) = (StatusCode::SERVICE_UNAVAILABLE, "starting: the metadata are not there yet\n");

/// Serves HTTP until the broker stops.
pub(crate) fn serve(network: &Arc<Network>, broker: &Shown, listener: Box<dyn net::Listener>) {
    let routes = Router::new()
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .with_state(broker.clone());
    let (shared, mut stop) = (network.clone(), network.stop.clone());
    network.env.tasks.spawn_control(Box::pin(async move {
        tokio::select! {
            biased;
            () = stop.wait() => {}
            () = server::accept(&shared, listener, routes) => {}
        }
    }));
}

/// Alive as long as it answers.
async fn livez() -> &'static str {
    "ok\n"
}

/// Ready once recovered and serving, and as long as writes are taken.
async fn readyz(State(broker): State<Shown>) -> (StatusCode, String) {
    let Some(broker) = broker.get() else { return (STARTING.0, STARTING.1.to_owned()) };
    match broker.dir.refusal() {
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("writes are refused: {reason}\n")),
        None if !broker.ready.load(Ordering::Acquire) => (StatusCode::SERVICE_UNAVAILABLE, "recovering\n".to_owned()),
        None if *broker.cut_off.borrow() => {
            (StatusCode::SERVICE_UNAVAILABLE, "cut off from the other nodes\n".to_owned())
        }
        None => (StatusCode::OK, "ready\n".to_owned()),
    }
}

async fn metrics(
    State(broker): State<Shown>,
    Extension(caller): Extension<Option<Caller>>,
    headers: HeaderMap,
) -> Response {
    let Some(broker) = broker.get() else { return STARTING.into_response() };
    if let Some(caller) = caller
        && let Err(status) = caller.authorize(&headers, broker.controller.image()).await
    {
        let why = "metrics are for users who may describe the cluster\n";
        return (status, [(header::WWW_AUTHENTICATE, "Basic realm=\"chronik\"")], why).into_response();
    }
    let format = Format::accepted(headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok()));
    let gathered = async {
        // One at a time, and none for who has given up: the threads that may block are few, and the broker needs them.
        let turn = broker.surveying.clone().lock_owned().await;
        let shared = broker.clone();
        let work = move || {
            let text = scrape::render(&shared, format);
            drop(turn);
            text
        };
        task::blocking(&*broker.env.tasks, work).await
    };
    match tokio::time::timeout(GATHERING, gathered).await {
        Ok(Some(text)) => ([(header::CONTENT_TYPE, format.content_type())], text).into_response(),
        Ok(None) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        Err(_) => (StatusCode::SERVICE_UNAVAILABLE, "gathering metrics takes too long\n").into_response(),
    }
}
