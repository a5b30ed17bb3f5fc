//! Logging in and out.

use std::sync::Arc;

use axum::extract::{FromRequest, Request};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use chronik_broker::{Credentials, HttpConnection};
use chronik_security::acl::{CLUSTER_NAME, ResourceType};
use chronik_security::sasl::Mechanism;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::context::{Context, State};
use crate::error::{Error, Result};
use crate::sessions::set_cookie;

/// The maximum size of a login request, which anyone can send.
const MAX_LOGIN_BYTES: usize = 64 << 10;

/// How to log in, and who is logged in.
#[derive(Serialize, ToSchema)]
pub(crate) struct SessionInfo {
    /// Whether a user can log in with a password.
    accepts_password: bool,
    /// Whether a user can log in with an OAuth token.
    accepts_token: bool,
    /// The caller, or null if a login is required.
    user: Option<SessionUser>,
}

/// An authenticated caller.
#[derive(Serialize, ToSchema)]
struct SessionUser {
    /// For example `User:alice`. It is `User:ANONYMOUS` if the cluster requires no authentication.
    principal: String,
    /// The value for the `X-CSRF-Token` header of changes, or null if the request has no session cookie.
    csrf_token: Option<String>,
    /// The caller's ACL operations on the cluster, such as `DESCRIBE`.
    cluster_operations: Vec<&'static str>,
    /// Whether the cluster enforces ACLs.
    has_authorizer: bool,
    /// The ID of the node that responded.
    node_id: i32,
    /// The addresses for Kafka clients.
    bootstrap_servers: Vec<String>,
}

/// The credentials of a user of the cluster's SASL listener.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct LoginRequest {
    /// The SCRAM or PLAIN user. Omit it to log in with an OAuth token.
    user: Option<String>,
    /// The password or the token.
    password: String,
}

/// Get the current session
///
/// This endpoint needs no authentication.
#[utoipa::path(get, path = "/session", tag = "session", responses((status = OK, description = "The session.", body = SessionInfo)))]
pub(crate) async fn get_session(
    Extension(connection): Extension<HttpConnection>,
    context: Option<Extension<Context>>,
) -> Json<SessionInfo> {
    describe(&connection, context.as_deref())
}

/// Log in
///
/// The response sets a session cookie for this node. The session ends after 12 hours, or when its credential is
/// changed, is deleted or expires. Scripts need no session, because they can send an `Authorization` header instead.
#[utoipa::path(post, path = "/session", tag = "session", request_body = LoginRequest,
    responses((status = OK, description = "The new session.", body = SessionInfo)))]
pub(crate) async fn log_in(
    Extension(state): Extension<Arc<State>>,
    Extension(connection): Extension<HttpConnection>,
    headers: HeaderMap,
    mut request: Request,
) -> Result<Response> {
    if connection.mechanisms().is_empty() {
        return Err(Error::new(StatusCode::CONFLICT, "this node does not use passwords or tokens, so it has no login"));
    }
    axum::extract::DefaultBodyLimit::max(MAX_LOGIN_BYTES).apply(&mut request);
    let login = Json::<LoginRequest>::from_request(request, &()).await;
    let Json(LoginRequest { user, password }) = login.map_err(|e| Error::new(e.status(), e.body_text()))?;
    let caller = connection.authenticate(Some(Credentials { user, secret: password })).await?;
    if let Some((previous, _)) = state.sessions.resume(&connection, &headers) {
        previous.end();
    }
    let (session, cookie) = state.sessions.start(&state.gateway, caller.login().clone());
    let context = Context { state, caller, session: Some(session) };
    Ok((set_cookie(&connection, &headers, &cookie), describe(&connection, Some(&context))).into_response())
}

/// Log out
#[utoipa::path(delete, path = "/session", tag = "session", responses((status = NO_CONTENT, description = "The session has ended.")))]
pub(crate) async fn log_out(
    Extension(connection): Extension<HttpConnection>,
    context: Option<Extension<Context>>,
    headers: HeaderMap,
) -> Response {
    if let Some(session) = context.as_ref().and_then(|context| context.session.as_ref()) {
        session.end();
    }
    (StatusCode::NO_CONTENT, set_cookie(&connection, &headers, "")).into_response()
}

fn describe(connection: &HttpConnection, context: Option<&Context>) -> Json<SessionInfo> {
    let user = |context: &Context| {
        let view = context.view("GET /api/v1/session");
        let gateway = &context.state.gateway;
        SessionUser {
            principal: context.caller.login().principal().to_string(),
            csrf_token: context.session.as_ref().map(|session| session.csrf_token.clone()),
            cluster_operations: view.operations(ResourceType::Cluster, CLUSTER_NAME),
            has_authorizer: gateway.config().authorizer.is_some(),
            node_id: gateway.node_id().0,
            bootstrap_servers: view.image.brokers().filter_map(|node| super::cluster::address(context, node)).collect(),
        }
    };
    let mechanisms = connection.mechanisms();
    Json(SessionInfo {
        accepts_password: mechanisms.iter().any(|mechanism| *mechanism != Mechanism::OAuthBearer),
        accepts_token: mechanisms.contains(&Mechanism::OAuthBearer),
        user: context.map(user),
    })
}
