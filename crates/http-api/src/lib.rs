//! The JSON API under `/api/v1/`, which the web console also uses (`docs/decisions/tools.md`).
//!
//! The API has no privileges of its own. To change something or to read records, it acts as a Kafka client on behalf of
//! the caller, so the broker applies its usual ACLs, quotas and audit rules. Listings come from this node's metadata
//! image and from the activity reports of all nodes, and are filtered by the caller's ACLs.
//!
//! [`routes`] returns the API's routes, and [`openapi`] describes them. To add an endpoint, write a handler in
//! `endpoints/`, list it in `endpoints/mod.rs`, and run `cargo xtask docs`.

mod clients;
mod context;
mod endpoints;
mod error;
mod guard;
mod json;
mod reports;
mod sessions;
mod stream;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::DefaultBodyLimit;
use axum::{Router, middleware};
use chronik_broker::Gateway;
use utoipa::openapi::security::{ApiKey, ApiKeyValue, Http, HttpAuthScheme, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{ContentBuilder, InfoBuilder, OpenApi, Ref, ResponseBuilder, Server};
use utoipa::{PartialSchema, ToSchema};

use crate::context::State;
use crate::error::{Error, ErrorBody};

/// The path under which the API is served.
const BASE_PATH: &str = "/api/v1";
/// The maximum size of a request body.
const MAX_BODY_BYTES: usize = 4 << 20;
/// The interval at which idle connections, cached reports and ended sessions are released.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(30);

/// Returns the routes of the API, which handle all paths that start with `/api/`.
pub fn routes(gateway: Gateway) -> Router {
    let not_found = async || Error::not_found(format!("there is no such endpoint; see {BASE_PATH}/openapi.json"));
    let resources = Router::from(endpoints::router()).fallback(not_found).layer(DefaultBodyLimit::max(MAX_BODY_BYTES));
    let state = Arc::new(State::new(gateway, resources.clone()));
    let weak = Arc::downgrade(&state);
    state.gateway.env().tasks.spawn_bulk(Box::pin(async move {
        while weak.upgrade().inspect(|state| state.release_idle_resources()).is_some() {
            tokio::time::sleep(CLEANUP_INTERVAL).await;
        }
    }));
    let guarded = resources.layer(middleware::from_fn_with_state(state, guard::guard));
    Router::new().nest_service(BASE_PATH, guarded).route("/api/{*path}", axum::routing::any(not_found))
}

/// Returns the OpenAPI document of the API.
pub fn openapi() -> OpenApi {
    let mut document = endpoints::router().into_openapi();
    let description = "Any broker answers for the whole cluster. Offsets and producer IDs are strings, because they can \
                       exceed the precision of JSON numbers. A figure is null if it is unknown or if the caller may \
                       not see it.";
    document.info = InfoBuilder::new().title("Chronik HTTP API").version("1").description(Some(description)).build();
    document.servers = Some(vec![Server::new(BASE_PATH)]);
    let components = document.components.get_or_insert_default();
    components.schemas.insert(ErrorBody::name().into(), ErrorBody::schema());
    let schemes = [
        ("password", SecurityScheme::Http(Http::new(HttpAuthScheme::Basic))),
        ("token", SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer))),
        ("session", SecurityScheme::ApiKey(ApiKey::Cookie(ApiKeyValue::new("chronik_session_9644")))),
    ];
    let required = schemes.iter().map(|(name, _)| SecurityRequirement::new(*name, [""; 0]));
    document.security = Some([SecurityRequirement::default()].into_iter().chain(required).collect());
    components.add_security_schemes_from_iter(schemes);
    let errors = [("4XX", "The request is invalid or not allowed."), ("5XX", "A node or a partition is unavailable.")];
    let items = document.paths.paths.values_mut();
    for operation in items.flat_map(|i| [&mut i.get, &mut i.post, &mut i.put, &mut i.patch, &mut i.delete]).flatten() {
        for (status, description) in errors {
            let content = ContentBuilder::new().schema(Some(Ref::from_schema_name(ErrorBody::name()))).build();
            let response = ResponseBuilder::new().description(description).content("application/json", content);
            operation.responses.responses.insert(status.to_owned(), response.into());
        }
    }
    document
}

#[cfg(test)]
mod tests {
    /// `cargo xtask docs` sets `WRITE_PAGE`. The console generates its types from the file.
    #[test]
    fn reference_page_is_current() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/openapi.json");
        let document = super::openapi().to_pretty_json().expect("the document should serialize") + "\n";
        if std::env::var_os("WRITE_PAGE").is_some() {
            std::fs::write(path, &document).expect("the document should be writable");
        }
        let is_current = std::fs::read_to_string(path).is_ok_and(|committed| committed == document);
        assert!(is_current, "docs/reference/openapi.json is stale: run `cargo xtask docs`");
    }
}
