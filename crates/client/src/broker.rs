//! A connection to one broker, with API version negotiation, authentication and request timeouts.

use std::collections::BTreeMap;
use std::future::Future;
use std::ops::RangeInclusive;
use std::time::Duration;

use chronik_config::HostPort;
use chronik_env::net::Net;
use chronik_protocol::StrBytes;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use chronik_protocol::request::{Message, Request};
use chronik_tls::Connector;

use crate::connection::{CallError, Connection};
use crate::error::{ClientError, check_error};
use crate::sasl::{SaslAuthError, SaslCredentials};

/// The client ID, security settings and timeouts of a client.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// The client ID sent in every request header (`client.id`).
    pub client_id: String,
    /// The SASL credentials, or `None` to skip SASL authentication.
    pub sasl: Option<SaslCredentials>,
    /// The TLS configuration, or `None` to connect in plaintext.
    pub tls: Option<Connector>,
    /// The timeout for opening a connection, including name resolution, the TLS handshake, version negotiation and
    /// authentication.
    pub connect_timeout: Duration,
    /// The default timeout for the response to one request. Produce and JoinGroup requests use their own timeouts.
    pub request_timeout: Duration,
}

impl Default for ClientOptions {
    fn default() -> Self {
        let (connect_timeout, request_timeout) = (Duration::from_secs(10), Duration::from_secs(30));
        ClientOptions { client_id: "chronik".into(), sasl: None, tls: None, connect_timeout, request_timeout }
    }
}

/// A broker connection that by default sends each request in the highest API version supported by both the client and
/// the broker.
pub struct BrokerConnection {
    address: HostPort,
    connection: Connection,
    versions: ApiVersionsResponse,
    version_ranges: BTreeMap<i16, (i16, i16)>,
    request_timeout: Duration,
    /// Whether a request has failed or timed out. The stream may then contain a partial response, so the connection
    /// must not be reused.
    is_broken: bool,
}

impl BrokerConnection {
    /// Connects to the first reachable IP address of `address`, negotiates API versions, and authenticates if SASL is
    /// configured.
    ///
    /// # Errors
    ///
    /// Returns [`ClientError::Unreachable`] if name resolution, the TCP connection or the TLS handshake fails, or if
    /// the connect timeout expires. Also fails if version negotiation or authentication fails.
    pub async fn open(net: &dyn Net, address: &HostPort, options: &ClientOptions) -> Result<Self, ClientError> {
        let open = async {
            let (connection, versions) = negotiate(net, address, options).await?;
            let version_ranges =
                versions.api_keys.iter().map(|v| (v.api_key, (v.min_version, v.max_version))).collect();
            let (address, request_timeout) = (address.clone(), options.request_timeout);
            Ok(BrokerConnection { address, connection, versions, version_ranges, request_timeout, is_broken: false })
        };
        match tokio::time::timeout(options.connect_timeout, open).await {
            Ok(result) => result,
            Err(_) => {
                let reason = format!("connection setup timed out after {} ms", options.connect_timeout.as_millis());
                Err(ClientError::Unreachable { address: address.clone(), reason })
            }
        }
    }

    /// Returns the host and port that this connection was opened with.
    pub fn address(&self) -> &HostPort {
        &self.address
    }

    /// Returns whether a request has failed on this connection, in which case the caller must reconnect.
    pub(crate) fn is_broken(&self) -> bool {
        self.is_broken
    }

    /// Returns the broker's ApiVersions response, which lists its supported API versions and features.
    pub fn versions(&self) -> &ApiVersionsResponse {
        &self.versions
    }

    /// Returns the highest version of request type `R` that both the client and the broker support.
    ///
    /// # Errors
    ///
    /// Returns [`ClientError::UnsupportedVersion`] if there is no common version.
    pub fn negotiated_version<R: Request>(&self) -> Result<i16, ClientError> {
        let client_versions = <R as Message>::VERSIONS;
        self.negotiated_version_in::<R>(client_versions.min..=client_versions.max)
    }

    fn negotiated_version_in<R: Request>(&self, client_versions: RangeInclusive<i16>) -> Result<i16, ClientError> {
        let unsupported = || ClientError::UnsupportedVersion { address: self.address.clone(), api: api_name::<R>() };
        let &(min, max) = self.version_ranges.get(&R::KEY).ok_or_else(unsupported)?;
        let version = max.min(*client_versions.end());
        if version >= min && version >= *client_versions.start() { Ok(version) } else { Err(unsupported()) }
    }

    /// Sends a request in the highest common API version and waits for the response.
    ///
    /// # Errors
    ///
    /// Fails if there is no common version, the request times out, or an I/O, encoding or decoding error occurs. Error
    /// codes in the response are not checked.
    pub async fn call<R: Request>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        let version = self.negotiated_version::<R>()?;
        self.call_at(request, version, self.request_timeout).await
    }

    /// Builds a request for the highest version in `versions` that the broker supports, sends it, and waits for the
    /// response.
    ///
    /// # Errors
    ///
    /// Fails if the broker supports none of `versions`, and otherwise as [`BrokerConnection::call`] does.
    pub async fn call_with<R: Request>(
        &mut self,
        versions: RangeInclusive<i16>,
        request: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let version = self.negotiated_version_in::<R>(versions)?;
        self.call_at(&request(version), version, self.request_timeout).await
    }

    /// Sends a request in the given API version and waits up to `timeout` for the response.
    ///
    /// # Errors
    ///
    /// Returns [`ClientError::Timeout`] if `timeout` expires, or [`ClientError::Call`] on an I/O, encoding or decoding
    /// error.
    pub async fn call_at<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<R::Response, ClientError> {
        let BrokerConnection { address, connection, is_broken, .. } = self;
        with_timeout::<R, _>(address, timeout, connection.call(request, version))
            .await
            .inspect_err(|_| *is_broken = true)
    }

    /// Sends a request without waiting for the response. Use [`BrokerConnection::receive`] to read responses in request
    /// order.
    ///
    /// # Errors
    ///
    /// Fails if the request cannot be encoded or cannot be written within the request timeout.
    pub async fn send<R: Request>(&mut self, request: &R, version: i16) -> Result<(), ClientError> {
        let BrokerConnection { address, connection, request_timeout, is_broken, .. } = self;
        let sent = with_timeout::<R, _>(address, *request_timeout, connection.send(request, version)).await;
        sent.inspect_err(|_| *is_broken = true)
    }

    /// Sends a request to which the broker does not respond, such as Produce with `acks=0`.
    ///
    /// # Errors
    ///
    /// Fails if the request cannot be encoded or cannot be written within the request timeout.
    pub async fn send_one_way<R: Request>(&mut self, request: &R, version: i16) -> Result<(), ClientError> {
        let BrokerConnection { address, connection, request_timeout, is_broken, .. } = self;
        let sent = with_timeout::<R, _>(address, *request_timeout, connection.send_one_way(request, version)).await;
        sent.inspect_err(|_| *is_broken = true)
    }

    /// Reads the response to the oldest in-flight request sent with [`BrokerConnection::send`]. Not cancellation safe:
    /// dropping the future can leave a partial response in the stream.
    ///
    /// # Errors
    ///
    /// Fails if no request is in flight, the request timeout expires, or the response cannot be read or decoded.
    pub async fn receive<R: Request>(&mut self, version: i16) -> Result<R::Response, ClientError> {
        let BrokerConnection { address, connection, request_timeout, is_broken, .. } = self;
        let received = with_timeout::<R, _>(address, *request_timeout, connection.receive::<R>(version)).await;
        received.inspect_err(|_| *is_broken = true)
    }
}

/// Returns the API name of a request type, such as `CreateTopics` for `CreateTopicsRequest`.
fn api_name<R>() -> &'static str {
    let path = std::any::type_name::<R>();
    let name = path.rsplit("::").next().unwrap_or(path);
    name.strip_suffix("Request").unwrap_or(name)
}

async fn with_timeout<R: Request, T>(
    address: &HostPort,
    timeout: Duration,
    call: impl Future<Output = Result<T, CallError>>,
) -> Result<T, ClientError> {
    let api = api_name::<R>();
    match tokio::time::timeout(timeout, call).await {
        Ok(result) => result.map_err(|source| ClientError::Call { address: address.clone(), api, source }),
        Err(_) => Err(ClientError::Timeout { address: address.clone(), api, within: timeout }),
    }
}

async fn connect(net: &dyn Net, address: &HostPort, options: &ClientOptions) -> Result<Connection, ClientError> {
    let unreachable = |reason: String| ClientError::Unreachable { address: address.clone(), reason };
    let socket_addresses = net.resolve(&address.host, address.port).await;
    let socket_addresses =
        socket_addresses.map_err(|e| unreachable(format!("the host name cannot be resolved: {e}")))?;
    let mut last_error = unreachable("the host name resolves to no IP address".into());
    for socket_address in socket_addresses {
        match (Connection::connect(net, socket_address, &options.client_id).await, &options.tls) {
            (Ok(connection), None) => return Ok(connection),
            (Ok(connection), Some(tls)) => match connection.with_tls(tls, &address.host).await {
                Ok(connection) => return Ok(connection),
                Err(e) => last_error = unreachable(format!("the TLS handshake failed: {e}")),
            },
            (Err(e), _) => last_error = unreachable(e.to_string()),
        }
    }
    Err(last_error)
}

/// Connects, requests the broker's API versions, and authenticates if SASL is configured. If the broker does not
/// support the latest ApiVersions version, reconnects and retries with version 0.
async fn negotiate(
    net: &dyn Net,
    address: &HostPort,
    options: &ClientOptions,
) -> Result<(Connection, ApiVersionsResponse), ClientError> {
    let call_error = |source| ClientError::Call { address: address.clone(), api: "ApiVersions", source };
    let max_version = <ApiVersionsRequest as Message>::VERSIONS.max;
    let mut connection = connect(net, address, options).await?;
    let request = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("chronik"))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
    let response = match connection.call(&request, max_version).await {
        Ok(response) if response.error_code != ErrorCode::UnsupportedVersion.code() => response,
        Ok(_) | Err(CallError::Decode(_)) => {
            connection = connect(net, address, options).await?;
            connection.call(&ApiVersionsRequest::default(), 0).await.map_err(call_error)?
        }
        Err(e) => return Err(call_error(e)),
    };
    check_error(response.error_code, None)?;
    if let Some(credentials) = &options.sasl {
        credentials.authenticate(&mut connection).await.map_err(|error| match error {
            SaslAuthError::Api(error) => ClientError::Api(error),
            SaslAuthError::Call(source) => {
                ClientError::Call { address: address.clone(), api: "SaslAuthenticate", source }
            }
            SaslAuthError::Scram(error) => ClientError::Unreachable {
                address: address.clone(),
                reason: format!("invalid SASL response from the broker: {error}"),
            },
        })?;
    }
    Ok((connection, response))
}
