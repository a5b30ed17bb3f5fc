//! Pushes the changes of other endpoints' responses, so that a page needs one connection and never polls.

use std::future::pending;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Query, Request};
use axum::http::Uri;
use axum::response::Response;
use chronik_broker::ResponseMeter;
use chronik_metadata::Image;
use futures_util::future::join_all;
use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep, timeout_at};
use tower_service::Service;

use crate::context::Context;
use crate::error::{Error, Result};
use crate::guard::run_metered;
use crate::json::within;
use crate::stream::{self, EventSender};

const MAX_WATCHED: usize = 8;
/// The endpoints that are streams themselves, read records, or need the HTTP connection.
const UNWATCHABLE: [&str; 4] = ["events", "tail", "records", "session"];
/// A resource is refreshed after this many times the duration of its last refresh, which bounds the CPU time of a
/// stream in a large cluster.
const REFRESH_COST_FACTOR: u32 = 300;
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(2);
const MAX_REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// After a change to the cluster's metadata, the interval is shorter by this factor.
const CHANGE_SPEEDUP: u32 = 5;

/// Watch resources
///
/// Returns a stream of server-sent events. An `update` event has the data `{"path", "status", "body"}`, which is the
/// response of a watched endpoint. It is sent at the start and whenever the response changes. Figures are refreshed
/// every 2 to 10 seconds, and sooner after the metadata changes. A `heartbeat` event follows 3 seconds without another
/// event. An `end` event, whose data is an error, precedes the end of the stream.
#[utoipa::path(get, path = "/events", tag = "session",
    params(("watch" = Vec<String>, Query, min_items = 1, max_items = 8,
        description = "The path and query of a GET endpoint below /api/v1, such as `/groups?sort=lag`.")),
    responses((status = OK, description = "The event stream.", content_type = "text/event-stream", body = String)))]
pub(crate) async fn watch_resources(
    context: Context,
    Extension(meter): Extension<ResponseMeter>,
    Query(params): Query<Vec<(String, String)>>,
) -> Result<Response> {
    within("the number of watch parameters", params.len(), MAX_WATCHED)?;
    let resources = params.into_iter().map(|(name, path)| parse(&name, path)).collect::<Result<Vec<_>>>()?;
    let caller = context.clone();
    Ok(stream::open(&context, meter, |events| async move {
        join_all(resources.iter().map(|(path, uri)| watch(&caller, path, uri, &events))).await;
        Error::new(axum::http::StatusCode::SERVICE_UNAVAILABLE, "this node is stopping")
    }))
}

fn parse(name: &str, path: String) -> Result<(String, Uri)> {
    if name != "watch" {
        return Err(Error::invalid(format!("unknown parameter {name}; expected watch")));
    }
    let is_watchable = |uri: &Uri| {
        // The name of a topic or group is the second segment, and can be any text.
        let mut segments = uri.path().split('/').skip(1).step_by(2);
        path.starts_with('/')
            && !segments.any(|segment| UNWATCHABLE.contains(&segment) && !uri.path().starts_with("/configs/"))
    };
    match path.parse().ok().filter(is_watchable) {
        Some(uri) => Ok((path, uri)),
        None => Err(Error::invalid(format!("cannot watch {path:?}; expected the path of a list or a description"))),
    }
}

/// Sends the resource whenever it changes, until the node stops.
async fn watch(context: &Context, path: &str, uri: &Uri, events: &EventSender) {
    let mut images = context.state.gateway.metadata().subscribe();
    let mut sent_hash = [0_u8; 32];
    loop {
        let start = Instant::now();
        let before = images.borrow_and_update().cluster_only();
        let groups_before = images.borrow().group_count();
        let update = fetch(context, path, uri).await;
        let interval = (start.elapsed() * REFRESH_COST_FACTOR).clamp(MIN_REFRESH_INTERVAL, MAX_REFRESH_INTERVAL);
        let hash: [u8; 32] = Sha256::digest(&update).into();
        match std::mem::replace(&mut sent_hash, hash) == hash {
            true => drop(update),
            false => events.send_text("update", update).await,
        }
        let deadline = Instant::now() + interval;
        while Instant::now() < deadline {
            sleep(interval / CHANGE_SPEEDUP).await;
            match timeout_at(deadline, images.changed()).await {
                Ok(Err(_)) => return,
                Ok(Ok(())) if is_visible_change(&before, groups_before, &images.borrow()) => break,
                _ => {}
            }
        }
    }
}

/// Returns whether more than offsets, members or transactions has changed, all of which change constantly.
fn is_visible_change(before: &Image, groups_before: u64, after: &Image) -> bool {
    after.topics_version() > before.offset()
        || !after.shares_cluster_state(before)
        || !after.shares_configs(before)
        || after.group_count() != groups_before
}

/// Returns the data of an `update` event.
async fn fetch(context: &Context, path: &str, uri: &Uri) -> String {
    let mut request = Request::new(Body::empty());
    *request.uri_mut() = uri.clone();
    request.extensions_mut().insert(context.clone());
    let handler = async {
        let Ok(response) = context.state.resources.clone().call(request).await;
        response
    };
    let (parts, body) = run_metered(context, handler, pending()).await.into_parts();
    let body = axum::body::to_bytes(body, usize::MAX).await.unwrap_or_default();
    let path = serde_json::Value::from(path);
    let status = parts.status.as_u16();
    format!(r#"{{"path":{path},"status":{status},"body":{}}}"#, String::from_utf8_lossy(&body))
}
