//! The checks that every API request passes: its origin, its credentials, its caller's limits, and a timeout.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::{self, Request};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use chronik_broker::{AuthError, Credentials, HttpConnection};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::clients::CLIENT_ID;
use crate::context::{Context, State};
use crate::error::{Error, Result};

/// The time limit for a request. It is below the HTTP server's own timeout, so that the client gets an explanation.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// The time for which the response to a change waits until this node's metadata contains the change.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum size of the text of an error that the web framework has produced.
const MAX_REJECTION_BYTES: usize = 4096;

const SECURITY_HEADERS: [(&str, &str); 4] = [
    ("cache-control", "no-store"),
    ("content-security-policy", "default-src 'none'; frame-ancestors 'none'"),
    ("cross-origin-resource-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
];

/// Handles a request to the API.
pub(crate) async fn guard(
    extract::State(state): extract::State<Arc<State>>,
    Extension(connection): Extension<HttpConnection>,
    request: Request,
    next: Next,
) -> Response {
    // A browser would respond to a Basic challenge with its own login dialog.
    let is_browser =
        request.headers().get("sec-fetch-mode").is_some() || request.headers().contains_key(header::REFERER);
    let mut response = admit(state, connection, request, next).await.into_response();
    if response.status() == StatusCode::UNAUTHORIZED {
        let challenge = if is_browser { "Bearer realm=\"chronik\"" } else { "Basic realm=\"chronik\"" };
        response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
    }
    for (name, value) in SECURITY_HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn admit(state: Arc<State>, connection: HttpConnection, mut request: Request, next: Next) -> Result<Response> {
    if let Some(reason) = state.gateway.refusal(&connection) {
        return Err(Error::forbidden(reason));
    }
    check_origin(request.headers())?;
    let is_change = !matches!(*request.method(), Method::GET | Method::HEAD);
    let context = authenticate(&state, &connection, request.headers()).await?;
    // A login needs no token, because it has a JSON body and does not use the session.
    let is_login = request.method() == Method::POST && request.uri().path() == "/session";
    if let Some(session) =
        context.as_ref().and_then(|context| context.session.as_ref()).filter(|_| is_change && !is_login)
    {
        session.check_csrf_token(request.headers())?;
    }
    request.extensions_mut().insert(state.clone());
    let Some(context) = context else { return Ok(with_json_errors(next.run(request).await).await) };
    // A topic, a group or a user can be named `records` too.
    let segments: Vec<_> = request.uri().path().split('/').skip(1).collect();
    let changes_metadata = is_change && !matches!(segments[..], ["topics", _, "records"] | ["session"]);
    request.extensions_mut().insert(context.clone());
    let (mut respond, response) = oneshot::channel();
    // A handler runs to its end even if the client disconnects, so that a client cannot avoid its quotas that way.
    state.gateway.env().tasks.spawn_bulk(Box::pin(async move {
        let response = run_metered(&context, next.run(request), respond.closed()).await;
        drop(respond.send(response));
    }));
    let response = response.await.map_err(|_| Error::new(StatusCode::SERVICE_UNAVAILABLE, "this node is stopping"))?;
    if changes_metadata && response.status().is_success() {
        // Another node may have made the change. If the wait fails, the change is still committed.
        let _ = timeout(CATCH_UP_TIMEOUT, state.gateway.metadata().catch_up()).await;
        state.reports.clear();
    }
    Ok(response)
}

/// Rejects a request that a browser sends on behalf of another website. Without this check, any website could use a
/// broker that requires no login, including one on the loopback interface.
fn check_origin(headers: &HeaderMap) -> Result<()> {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("invalid"));
    let is_own = |origin: &str| {
        let authority = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
        authority.zip(text("host")).is_some_and(|(authority, host)| authority.eq_ignore_ascii_case(host))
    };
    if matches!(text("sec-fetch-site"), None | Some("same-origin" | "none")) && text("origin").is_none_or(is_own) {
        return Ok(());
    }
    Err(Error::forbidden(
        "cross-origin requests are not allowed; if the broker is behind a proxy, the proxy must preserve the Host header",
    ))
}

/// Returns the request's caller, or `None` if the request has no credentials and needs some.
async fn authenticate(state: &Arc<State>, connection: &HttpConnection, headers: &HeaderMap) -> Result<Option<Context>> {
    let credentials = Credentials::from_headers(headers);
    if credentials.is_none()
        && let Some((session, caller)) = state.sessions.resume(connection, headers)
    {
        return Ok(Some(Context { state: state.clone(), caller, session: Some(session) }));
    }
    match connection.authenticate(credentials).await {
        Ok(caller) => Ok(Some(Context { state: state.clone(), caller, session: None })),
        Err(AuthError::Missing) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Runs a handler within the caller's limits, and charges its thread time to the caller's request quota. A request
/// stops waiting when it is `abandoned`, so the number of connections bounds the queue.
pub(crate) async fn run_metered(
    context: &Context,
    handler: impl Future<Output = Response>,
    abandoned: impl Future<Output = ()>,
) -> Response {
    let account = context.state.accounts.of(&context.caller);
    let run = async {
        let _permit = tokio::select! {
            biased;
            permit = account.admit_request() => permit?,
            () = abandoned => return Err(Error::new(StatusCode::REQUEST_TIMEOUT, "the client has disconnected")),
        };
        context.state.gateway.wait_for_response_memory().await;
        Ok(with_json_errors(handler.await).await)
    };
    let response = charge_time(context, timeout(REQUEST_TIMEOUT, run)).await.unwrap_or_else(|_| {
        let seconds = REQUEST_TIMEOUT.as_secs();
        let message = format!("the request did not finish within {seconds} seconds; a change may still take effect");
        Err(Error::new(StatusCode::GATEWAY_TIMEOUT, message))
    });
    response.into_response()
}

/// Runs `work`, and charges its thread time to the caller's request quota.
pub(crate) async fn charge_time<T>(context: &Context, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    let mut spent = Duration::ZERO;
    let timed = poll_fn(|cx| {
        let start = Instant::now();
        let polled = work.as_mut().poll(cx);
        spent += start.elapsed();
        polled
    });
    let output = timed.await;
    let throttle = context.caller.charge_time(&context.state.gateway.metadata().image(), CLIENT_ID, spent);
    context.state.accounts.of(&context.caller).throttle(throttle);
    output
}

/// Converts an error of the web framework, such as an invalid parameter, from text to the API's error format.
async fn with_json_errors(response: Response) -> Response {
    let is_json = response.headers().get(header::CONTENT_TYPE).is_some_and(|value| value == "application/json");
    if is_json || response.status().is_success() {
        return response;
    }
    let (parts, body) = response.into_parts();
    let text = axum::body::to_bytes(body, MAX_REJECTION_BYTES).await.unwrap_or_default();
    let message = match parts.status {
        StatusCode::METHOD_NOT_ALLOWED => "this endpoint does not support the method".into(),
        _ if text.is_empty() => "the request is invalid".into(),
        _ => String::from_utf8_lossy(&text),
    };
    Error::new(parts.status, message).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_from_the_same_origin_or_without_one_are_accepted() {
        let is_accepted = |name: &'static str, value: &'static str| {
            let pairs = [("host", "localhost:9644"), (name, value)];
            let headers =
                pairs.map(|(name, value)| (header::HeaderName::from_static(name), HeaderValue::from_static(value)));
            check_origin(&headers.into_iter().collect()).is_ok()
        };
        assert!(is_accepted("accept", "*/*") && is_accepted("origin", "https://localhost:9644"));
        assert!(is_accepted("sec-fetch-site", "same-origin") && is_accepted("sec-fetch-site", "none"));
        for origin in ["null", "", "http://localhost:3000", "http://localhost", "http://localhost:9644.example.com"] {
            assert!(!is_accepted("origin", origin), "{origin}");
        }
        assert!(!is_accepted("sec-fetch-site", "same-site") && !is_accepted("sec-fetch-site", "cross-site"));
    }
}
