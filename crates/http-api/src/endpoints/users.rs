//! SCRAM users.

use axum::Json;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use chronik_client::{CredentialChange, Mechanism};
use chronik_config::Password;
use chronik_security::Principal;
use chronik_security::acl::{CLUSTER_NAME, Operation, ResourceType};
use chronik_security::scram::DEFAULT_ITERATIONS;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::{Page, list_params};

/// A user with SCRAM credentials. Users of other mechanisms are not stored in the cluster.
#[derive(Serialize, ToSchema)]
pub(crate) struct User {
    name: String,
    /// For example `SCRAM-SHA-256`.
    mechanisms: Vec<&'static str>,
    /// Whether the user is in this node's `super.users`.
    is_super_user: bool,
}

/// A new password.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewPassword {
    #[schema(min_length = 1)]
    password: String,
}

list_params! { struct UserParams {} }

/// List users
///
/// Needs DESCRIBE on the cluster.
#[utoipa::path(get, path = "/users", tag = "security", params(UserParams),
    responses((status = OK, description = "The users, sorted by name.", body = Page<User>)))]
pub(crate) async fn list_users(context: Context, Query(params): Query<UserParams>) -> Result<Json<Page<User>>> {
    let paging = params.paging()?;
    let config = context.state.gateway.config();
    let view = context.view("GET /api/v1/users");
    view.require_cluster_describe()?;
    let credentials = view.image.scram_credentials();
    let mut names: Vec<&str> =
        credentials.keys().map(|key| key.0.as_str()).filter(|name| paging.matches(name)).collect();
    names.dedup();
    Ok(Json(paging.page(names, |name| {
        let is_stored = |mechanism: &Mechanism| {
            mechanism.hash().is_some_and(|hash| credentials.contains_key(&(name.to_owned(), hash)))
        };
        User {
            name: name.to_owned(),
            mechanisms: Mechanism::ALL.into_iter().filter(is_stored).map(Mechanism::name).collect(),
            is_super_user: config.authorizer.iter().any(|rules| rules.super_users.contains(&Principal::user(name))),
        }
    })))
}

/// Create a user, or change a password
///
/// Stores credentials for SCRAM-SHA-256 and SCRAM-SHA-512. The user's sessions and Kafka connections end.
#[utoipa::path(put, path = "/users/{user}", tag = "security", request_body = NewPassword,
    responses((status = NO_CONTENT, description = "The password was set.")))]
pub(crate) async fn set_password(
    context: Context,
    Path(user): Path<String>,
    Json(NewPassword { password }): Json<NewPassword>,
) -> Result<StatusCode> {
    if password.is_empty() {
        return Err(Error::invalid("the password must not be empty"));
    }
    // The broker would reject the request too, but only after this node has derived the keys.
    context.view("PUT /api/v1/users/{user}").require(Operation::Alter, ResourceType::Cluster, CLUSTER_NAME)?;
    let mut client = context.client().await;
    let password = Password::new(password);
    for mechanism in [Mechanism::ScramSha256, Mechanism::ScramSha512] {
        let change = CredentialChange::Set { mechanism, password: password.clone(), iterations: DEFAULT_ITERATIONS };
        client.alter_user(&user, &[change]).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Delete a user
///
/// The user's sessions and Kafka connections end. Its ACLs remain.
#[utoipa::path(delete, path = "/users/{user}", tag = "security",
    responses((status = NO_CONTENT, description = "The user was deleted.")))]
pub(crate) async fn delete_user(context: Context, Path(user): Path<String>) -> Result<StatusCode> {
    context.client().await.delete_user(&user).await?;
    Ok(StatusCode::NO_CONTENT)
}
