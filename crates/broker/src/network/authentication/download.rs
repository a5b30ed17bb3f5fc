//! Downloads a document from an identity provider, through an HTTP proxy and redirects if there are any.
//!
//! `hyper` implements HTTP and the proxy rules. It never opens a socket, because all I/O goes through [`Env`].

use std::error::Error;
use std::io;
use std::pin::pin;

use bytes::Bytes;
use chronik_config::{HostPort, Url};
use chronik_env::Env;
use chronik_env::net::Stream;
use chronik_tls::Connector;
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::http::request::Builder;
use hyper::{Request, Response, StatusCode, header};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use iri_string::types::{UriAbsoluteStr, UriReferenceStr};

/// The maximum size of a document.
pub(super) const MAX_BYTES: usize = 1 << 20;
/// The default of Java's `http.maxRedirects`.
const MAX_REDIRECTS: usize = 20;

/// The causes of a failure are not distinguished, because they are only reported to the operator.
type Failure = Box<dyn Error + Send + Sync>;

/// An HTTP client that uses a new connection for each request.
pub(super) struct Downloader {
    env: Env,
    tls: Connector,
    proxies: Proxies,
}

/// The rules that select a proxy.
struct Proxies {
    matcher: Matcher,
    /// The patterns of `http.nonProxyHosts` that end with a wildcard, without it. [`Matcher`] has no such patterns.
    direct_prefixes: Vec<String>,
}

/// The parts of an `http:` or `https:` URL.
struct Target {
    has_tls: bool,
    authority: String,
    address: HostPort,
    path: String,
}

enum Reply {
    Document(Bytes),
    Redirect(String),
}

impl Downloader {
    pub(super) fn new(env: &Env, tls: Connector) -> Self {
        Downloader { env: env.clone(), tls, proxies: proxies(|name| env.net.proxy_variable(name)) }
    }

    /// Returns the document at `url`. There is no timeout, so the caller must apply one.
    pub(super) async fn get(&self, url: &Url) -> Result<Bytes, Failure> {
        let mut target = Target::new(url.clone()).ok_or("the URL is not an HTTP URL")?;
        for _ in 0..=MAX_REDIRECTS {
            let proxy = self.proxies.select(&target)?;
            let reply = self.request(&target, proxy.as_ref()).await.map_err(|error| match &proxy {
                Some(proxy) => format!("{} through the proxy {}: {error}", target.authority, proxy.uri()),
                None => format!("{}: {error}", target.authority),
            })?;
            match reply {
                Reply::Document(document) => return Ok(document),
                Reply::Redirect(location) => target = target.redirect(&location)?,
            }
        }
        Err(format!("the server redirected more than {MAX_REDIRECTS} times").into())
    }

    async fn request(&self, target: &Target, proxy: Option<&Intercept>) -> Result<Reply, Failure> {
        let mut request = Request::get(&target.path).header(header::HOST, &target.authority);
        let stream = match proxy {
            None => self.connect(target).await?,
            Some(proxy) => {
                let server = Target::parse(&proxy.uri().to_string()).ok_or("SOCKS proxies are not supported")?;
                let stream = self.connect(&server).await?;
                if target.has_tls {
                    let stream = tunnel(stream, &target.address, proxy).await?;
                    self.tls.connect(stream, &target.address.host).await?
                } else {
                    request = with_credentials(request.uri(target.url()), proxy);
                    stream
                }
            }
        };

        exchange(stream, request.header(header::ACCEPT, "application/json"), |response| async move {
            let status = response.status();
            if let Some(location) = response.headers().get(header::LOCATION).filter(|_| status.is_redirection()) {
                return Ok(Reply::Redirect(location.to_str()?.to_owned()));
            }
            if status != StatusCode::OK {
                return Err(format!("the server returned HTTP status {status}").into());
            }
            read_json(response.into_body()).await.map(Reply::Document)
        })
        .await
    }

    async fn connect(&self, server: &Target) -> io::Result<Box<dyn Stream>> {
        let stream = connect_to_host(&self.env, &server.address).await?;
        if server.has_tls { self.tls.connect(stream, &server.address.host).await } else { Ok(stream) }
    }
}

impl Proxies {
    fn select(&self, target: &Target) -> Result<Option<Intercept>, Failure> {
        let host = target.address.host.to_ascii_lowercase();
        let is_direct = self.direct_prefixes.iter().any(|prefix| match prefix.strip_prefix('*') {
            Some(part) => host.contains(part),
            None => host.starts_with(prefix.as_str()),
        });
        // As in Java, a loopback address is never proxied, because it would name the proxy's own machine.
        if is_direct || target.address.is_loopback() {
            return Ok(None);
        }
        Ok(self.matcher.intercept(&target.url().parse()?))
    }
}

impl Target {
    fn new(url: Url) -> Option<Self> {
        let Url::Http { has_tls, authority, address, path } = url else { return None };
        Some(Target { has_tls, authority, address, path })
    }

    fn parse(url: &str) -> Option<Self> {
        Target::new(Url::parse(url)?)
    }

    fn url(&self) -> String {
        format!("{}://{}{}", if self.has_tls { "https" } else { "http" }, self.authority, self.path)
    }

    /// Resolves a `Location` header. Fails if the new URL is less protected than this one.
    fn redirect(&self, location: &str) -> Result<Target, Failure> {
        let base = self.url();
        let location = UriReferenceStr::new(location.split('#').next().unwrap_or_default())?;
        let resolved = location.resolve_against(UriAbsoluteStr::new(&base)?).to_string();
        let next = Target::parse(&resolved).ok_or("the server redirected to an unsupported URL")?;
        let leaves_machine = self.address.is_loopback() && !next.address.is_loopback();
        if !next.has_tls && (self.has_tls || leaves_machine) {
            return Err(format!("refusing a redirect to plain HTTP at {}", next.authority).into());
        }
        Ok(next)
    }
}

/// Reads the proxies from Java's system properties in `KAFKA_OPTS`, or else from the variables that `curl` uses.
fn proxies(variable: impl Fn(&str) -> Option<String>) -> Proxies {
    let options = variable("KAFKA_OPTS").unwrap_or_default();
    let property = |name: &str| {
        let prefix = format!("-D{name}=");
        let value = options.split_whitespace().rev().find_map(|option| option.strip_prefix(&prefix))?;
        Some(value.trim_matches(['"', '\'']))
    };
    let in_any_case = |name: &str| variable(name).or_else(|| variable(&name.to_uppercase())).unwrap_or_default();
    let proxy = |scheme: &str, port| match property(&format!("{scheme}.proxyHost")) {
        Some(host) => format!("http://{host}:{}", property(&format!("{scheme}.proxyPort")).unwrap_or(port)),
        None => in_any_case(&format!("{scheme}_proxy")),
    };
    let direct = property("http.nonProxyHosts").map(|hosts| hosts.replace('|', ",").replace("*.", "."));
    let direct = direct.unwrap_or_else(|| in_any_case("no_proxy"));
    let matcher = Matcher::builder().http(proxy("http", "80")).https(proxy("https", "443")).no(direct).build();
    let patterns = property("http.nonProxyHosts").unwrap_or_default().split('|');
    let prefixes = patterns.filter_map(|pattern| pattern.strip_suffix('*'));
    Proxies { matcher, direct_prefixes: prefixes.map(str::to_ascii_lowercase).collect() }
}

/// Resolves the host and connects to the first of its addresses that accepts the connection.
async fn connect_to_host(env: &Env, address: &HostPort) -> io::Result<Box<dyn Stream>> {
    let mut last_error = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in env.net.resolve(&address.host, address.port).await? {
        match env.net.connect(address).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

fn with_credentials(request: Builder, proxy: &Intercept) -> Builder {
    match proxy.basic_auth() {
        Some(credentials) => request.header(header::PROXY_AUTHORIZATION, credentials),
        None => request,
    }
}

/// Makes the proxy at the other end of `stream` connect it to `address` (RFC 9110, section 9.3.6).
async fn tunnel(stream: Box<dyn Stream>, address: &HostPort, proxy: &Intercept) -> Result<Box<dyn Stream>, Failure> {
    let request = Request::connect(address.to_string()).header(header::HOST, address.to_string());
    exchange(stream, with_credentials(request, proxy), |response| async move {
        if !response.status().is_success() {
            return Err(format!("the proxy returned HTTP status {}", response.status()).into());
        }
        // No bytes of the server are buffered, because the client speaks first in TLS.
        let parts = hyper::upgrade::on(response).await?.downcast::<TokioIo<Box<dyn Stream>>>();
        Ok(parts.map_err(|_| "the proxy did not open a tunnel")?.io.into_inner())
    })
    .await
}

/// Reads a body. Many servers end it by closing the connection without the `close_notify` alert of TLS. That is
/// harmless, because a truncated JSON object cannot be parsed.
async fn read_json(mut body: Incoming) -> Result<Bytes, Failure> {
    let mut json = Vec::new();
    while let Some(frame) = body.frame().await {
        match frame {
            Ok(frame) => json.extend_from_slice(&frame.into_data().unwrap_or_default()),
            Err(_) if json.trim_ascii_end().ends_with(b"}") => break,
            Err(error) => return Err(error.into()),
        }
        if json.len() > MAX_BYTES {
            return Err(format!("the response is larger than {MAX_BYTES} bytes").into());
        }
    }
    Ok(json.into())
}

/// Sends one request, and drives the connection until `read` has processed the response.
async fn exchange<T, F: Future<Output = Result<T, Failure>>>(
    stream: Box<dyn Stream>,
    request: Builder,
    read: impl FnOnce(Response<Incoming>) -> F,
) -> Result<T, Failure> {
    let request = request.header(header::USER_AGENT, "chronik").body(Empty::<Bytes>::new())?;
    let (mut sender, connection) =
        http1::Builder::new().title_case_headers(true).handshake(TokioIo::new(stream)).await?;
    let mut result = pin!(async { read(sender.send_request(request).await?).await });
    tokio::select! {
        biased;
        result = &mut result => result,
        // The connection may fail after a complete response. An earlier failure also fails the response.
        _ = connection.with_upgrades() => result.await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_never_lose_protection() {
        for (from, location, expected) in [
            ("https://a/b/c", "../d?e#f", Some("https://a/d?e")),
            ("https://a/b", "//c:8443/d", Some("https://c:8443/d")),
            ("http://localhost/a", "https://b/c", Some("https://b/c")),
            ("http://localhost/a", "/b", Some("http://localhost/b")),
            ("http://localhost/a", "http://b/c", None),
            ("https://a/b", "http://a/b", None),
            ("https://a/b", "http://localhost/b", None),
            ("https://a/b", "file:///keys", None),
        ] {
            let next = Target::parse(from).expect("URL should be valid").redirect(location);
            assert_eq!(next.ok().map(|next| next.url()).as_deref(), expected, "{from} to {location}");
        }
    }

    #[test]
    fn loopback_and_trailing_wildcards_bypass_the_proxy() {
        let java = "-Dhttps.proxyHost=proxy -Dhttp.nonProxyHosts=10.*|SSO*|*.corp.*";
        let rules = proxies(|name| (name == "KAFKA_OPTS").then(|| java.to_owned()));
        let is_proxied = |host: &str| {
            let target = Target::parse(&format!("https://{host}:8443/keys")).expect("URL should be valid");
            rules.select(&target).expect("URL should be valid").is_some()
        };
        for host in ["10.1.2.3", "sso.example", "login.corp.example", "localhost", "127.0.0.1"] {
            assert!(!is_proxied(host), "{host}");
        }
        assert!(is_proxied("110.1.2.3") && is_proxied("login.example"));
    }

    #[test]
    fn proxies_come_from_java_properties_or_variables() {
        let java = "-Dhttps.proxyHost=proxy -Dhttps.proxyPort=3128 -Dhttp.nonProxyHosts='localhost|*.corp'";
        for variables in [
            [("KAFKA_OPTS", java), ("HTTPS_PROXY", "other:1")],
            [("HTTPS_PROXY", "http://user:secret@proxy:3128"), ("no_proxy", "localhost,.corp")],
        ] {
            let rules = proxies(|name| variables.iter().find(|(key, _)| *key == name).map(|pair| pair.1.to_owned()));
            let proxy =
                |url| rules.matcher.intercept(&hyper::Uri::from_static(url)).map(|proxy| proxy.uri().to_string());
            assert_eq!(proxy("https://login.example/").as_deref(), Some("http://proxy:3128/"));
            assert_eq!(proxy("https://login.corp/"), None);
        }
    }
}
