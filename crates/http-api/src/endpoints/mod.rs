//! The endpoints of the API. The doc comments of their handlers and types become the OpenAPI document.

mod acls;
mod cluster;
mod configs;
mod events;
mod group_lag;
mod groups;
mod health;
mod records;
mod session;
mod timeline;
mod topics;
mod transactions;
mod users;

use std::sync::LazyLock;

use axum::http::header;
use axum::response::IntoResponse;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(crate) fn router() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(get_openapi))
        .routes(routes!(session::get_session, session::log_in, session::log_out))
        .routes(routes!(events::watch_resources))
        .routes(routes!(cluster::get_cluster))
        .routes(routes!(cluster::get_cluster_history))
        .routes(routes!(cluster::list_nodes))
        .routes(routes!(cluster::list_reassignments))
        .routes(routes!(timeline::list_timeline))
        .routes(routes!(topics::list_topics, topics::create_topic))
        .routes(routes!(topics::get_topic, topics::add_partitions, topics::delete_topic))
        .routes(routes!(topics::list_partitions))
        .routes(routes!(records::read_records, records::produce::produce_records))
        .routes(routes!(records::tail::tail_records))
        .routes(routes!(configs::list_configs, configs::alter_configs))
        .routes(routes!(groups::list_groups))
        .routes(routes!(groups::get_group, groups::delete_group))
        .routes(routes!(groups::list_group_offsets))
        .routes(routes!(group_lag::get_group_history))
        .routes(routes!(groups::reset_offsets))
        .routes(routes!(transactions::list_transactions))
        .routes(routes!(transactions::abort_transaction))
        .routes(routes!(users::list_users))
        .routes(routes!(users::set_password, users::delete_user))
        .routes(routes!(acls::list_acls, acls::create_acl, acls::delete_acl))
        .routes(routes!(acls::list_permissions))
}

/// Get this document
#[utoipa::path(get, path = "/openapi.json", tag = "session", responses((status = OK, description = "The OpenAPI document.", body = Object)))]
async fn get_openapi() -> impl IntoResponse {
    // The endpoint needs no authentication, so it must be cheap.
    static DOCUMENT: LazyLock<String> = LazyLock::new(|| crate::openapi().to_json().unwrap_or_default());
    ([(header::CONTENT_TYPE, "application/json")], DOCUMENT.as_str())
}
