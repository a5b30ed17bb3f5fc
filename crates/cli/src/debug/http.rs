//! Collects the health and the metrics of nodes from their HTTP servers.

use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use chronik_client::{Client, Mechanism, SaslCredentials};
use chronik_config::HostPort;
use chronik_env::net::Stream;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::client::conn::http1;
use hyper::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;

use super::bundle::Bundle;

const DEFAULT_PORTS: RangeInclusive<u16> = 9644..=9743;
const MAX_BODY_BYTES: usize = 128 << 20;

/// Returns the HTTP addresses of the nodes, given each node's host and its `http.listener` if the node has reported it.
///
/// A node that does not serve Kafka requests may still serve HTTP, so it is assumed to have the setting of the other
/// nodes. Nodes that share a host and a range of ports are assumed to use the first ports of that range.
pub fn find_addresses(nodes: &[(&str, Option<String>)]) -> BTreeSet<HostPort> {
    let usual = nodes.iter().find_map(|(_, listener)| ports(listener.as_deref()?)).unwrap_or(DEFAULT_PORTS);
    let mut addresses = BTreeSet::new();
    for (host, listener) in nodes {
        let candidates = listener.as_deref().map_or(Some(usual.clone()), ports).into_iter().flatten();
        let unused =
            candidates.map(|port| HostPort { host: (*host).to_owned(), port }).find(|a| !addresses.contains(a));
        addresses.extend(unused);
    }
    addresses
}

/// Parses the ports of `HOST:PORT` or `HOST:FIRST-LAST`. Returns `None` for the empty value, which disables the server.
fn ports(listener: &str) -> Option<RangeInclusive<u16>> {
    let (_, ports) = listener.trim().rsplit_once(':')?;
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    Some(first.parse().ok()?..=last.parse().ok()?)
}

/// Adds the responses of one HTTP server. The files are named after the address, because it may have been assumed.
pub async fn collect(bundle: &Bundle, client: &Client, address: &HostPort) {
    let safe_host = address.host.replace(|c: char| !c.is_ascii_alphanumeric() && !".-".contains(c), "_");
    let dir = format!("http/{safe_host}_{}/", address.port);
    let get = async |path| {
        let timed_out = || io::Error::other(format!("no response within {} ms", bundle.timeout.as_millis()));
        timeout(bundle.timeout, get(client, address, path)).await.unwrap_or_else(|_| Err(timed_out()))
    };
    match get("/readyz").await {
        Ok((status, body)) => bundle.add_text(&format!("{dir}readyz.txt"), &format!("{status}\n{body}")),
        Err(e) => {
            let reason = format!("cannot reach http://{address}: {e}; if the node has another address, pass --http");
            return bundle.add_missing(&dir, reason);
        }
    }
    let name = format!("{dir}metrics.txt");
    match get("/metrics").await {
        Ok((StatusCode::OK, body)) => bundle.add_text(&name, &body),
        Ok((status @ StatusCode::UNAUTHORIZED, _)) => {
            bundle.add_missing(&name, format!("{status}: credentials are sent only if the HTTP port uses TLS"));
        }
        Ok((status, body)) => bundle.add_missing(&name, format!("{status}: {:.200}", body.trim())),
        Err(e) => bundle.add_missing(&name, e),
    }
}

/// Sends a GET request with the client's TLS settings and credentials, or without either if the port does not use TLS.
/// Basic authentication in plaintext would expose a password that SCRAM never sends.
async fn get(client: &Client, address: &HostPort, path: &str) -> io::Result<(StatusCode, String)> {
    let mut tls_error = None;
    if let Some(tls) = &client.options().tls {
        match tls.connect(connect(client, address).await?, &address.host).await {
            Ok(stream) => return send(stream, address, path, client.options().sasl.as_ref()).await,
            Err(e) => tls_error = Some(io::Error::other(format!("the TLS handshake failed: {e}"))),
        }
    }
    send(connect(client, address).await?, address, path, None).await.map_err(|e| tls_error.unwrap_or(e))
}

async fn connect(client: &Client, address: &HostPort) -> io::Result<Box<dyn Stream>> {
    let mut error = io::Error::other("the DNS lookup returned no IP address");
    for ip in client.net().resolve(&address.host, address.port).await? {
        match client.net().connect(ip).await {
            Ok(stream) => return Ok(stream),
            Err(e) => error = e,
        }
    }
    Err(error)
}

async fn send(
    stream: Box<dyn Stream>,
    address: &HostPort,
    path: &str,
    credentials: Option<&SaslCredentials>,
) -> io::Result<(StatusCode, String)> {
    let mut request = Request::get(path).header(header::HOST, address.to_string());
    if let Some(SaslCredentials { mechanism, user, password, .. }) = credentials {
        let value = match mechanism {
            Mechanism::OAuthBearer => format!("Bearer {}", password.reveal()),
            _ => format!("Basic {}", BASE64.encode(format!("{user}:{}", password.reveal()))),
        };
        request = request.header(header::AUTHORIZATION, value);
    }
    let request = request.body(Empty::<Bytes>::new()).map_err(io::Error::other)?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    // The task ends when the sender and the response are dropped. Its errors also fail the request.
    tokio::spawn(connection);
    let (head, body) = sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
    let body = Limited::new(body, MAX_BODY_BYTES).collect().await.map_err(io::Error::other)?.to_bytes();
    Ok((head.status, String::from_utf8_lossy(&body).into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_follow_the_reported_listeners() {
        let range = || Some("0.0.0.0:7000-7009".to_owned());
        let nodes =
            [("a", range()), ("a", range()), ("b", None), ("c", Some(String::new())), ("d", Some(":80".into()))];
        let addresses: Vec<_> = find_addresses(&nodes).iter().map(HostPort::to_string).collect();
        assert_eq!(addresses, ["a:7000", "a:7001", "b:7000", "d:80"]);
    }
}
