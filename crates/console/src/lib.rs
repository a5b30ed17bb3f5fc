//! Serves the files of the web console, which `build.rs` builds from `console/` and embeds (`docs/decisions/tools.md`).
//!
//! The files are public and contain no data. The console gets all data from the HTTP API, as the user who logged in.

use axum::Router;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};

const FILES: &[File] = include!(concat!(env!("OUT_DIR"), "/files.rs"));
/// The directory of the files whose names contain a hash of their contents.
const ASSETS: &str = "/assets/";

/// The policy allows only the console's own files and requests. With Trusted Types and no policy to create them, the
/// browser refuses to parse any string as HTML, so the contents of a record cannot become markup.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";
const COMMON_HEADERS: [(&str, &str); 5] = [
    ("content-security-policy", CONTENT_SECURITY_POLICY),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("vary", "Accept, Accept-Encoding"),
    ("x-content-type-options", "nosniff"),
];

/// An embedded file.
struct File {
    /// The path of its URL.
    path: &'static str,
    plain: &'static [u8],
    gzip: Option<&'static [u8]>,
}

/// Returns a router that handles every path. Use it as the fallback of the other routes.
pub fn routes() -> Router {
    Router::new().fallback(async |method: Method, uri: Uri, headers: HeaderMap| {
        (COMMON_HEADERS, respond(&method, uri.path(), &headers))
    })
}

fn respond(method: &Method, path: &str, headers: &HeaderMap) -> Response {
    // The console chooses its page from the URL, so a browser gets the same document for any path.
    let is_reserved = path.starts_with(ASSETS) || path.split('/').nth(1) == Some("api");
    let is_page = path == "/" || (!is_reserved && accepts(headers, header::ACCEPT, "text/html"));
    let path = if is_page { "/index.html" } else { path };
    let file = FILES.iter().find(|file| file.path == path).filter(|_| matches!(*method, Method::GET | Method::HEAD));
    let Some(file) = file else { return (StatusCode::NOT_FOUND, "not found\n").into_response() };
    let caching = if path.starts_with(ASSETS) { "public, max-age=31536000, immutable" } else { "no-cache" };
    let gzip = file.gzip.filter(|_| accepts(headers, header::ACCEPT_ENCODING, "gzip"));
    let described = [(header::CONTENT_TYPE, content_type(path)), (header::CACHE_CONTROL, caching)];
    let mut response = (described, gzip.unwrap_or(file.plain)).into_response();
    if gzip.is_some() {
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    response
}

/// Returns whether the header `name` lists `wanted` with a weight other than zero (RFC 9110, section 12.4.2).
fn accepts(headers: &HeaderMap, name: HeaderName, wanted: &str) -> bool {
    let lists = headers.get_all(name).into_iter().filter_map(|list| list.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|item| {
        let mut parts = item.split(';').map(str::trim);
        parts.next().is_some_and(|value| value.eq_ignore_ascii_case(wanted))
            && !parts.any(|part| part.strip_prefix("q=").is_some_and(|weight| weight.parse() == Ok(0.0)))
    })
}

fn content_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "application/octet-stream",
    }
}
