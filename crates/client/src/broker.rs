//! A connection to one broker, with API version negotiation, authentication and request timeouts.

use std::collections::BTreeMap;
use std::future::Future;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use chronik_config::HostPort;
use chronik_env::net::Net;
use chronik_protocol::messages::ApiVersionsResponse;
use chronik_protocol::request::{Message, Request};
use chronik_tls::Connector;

use crate::connection::{CallError, Connection};
use crate::dial::Dialer;
use crate::error::ClientError;
use crate::sasl::SaslCredentials;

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
    /// The memory for the decoded assignments of one classic group. A partition takes 32 bytes and its topic's name.
    pub max_assignment_bytes: usize,
}

impl Default for ClientOptions {
    fn default() -> Self {
        ClientOptions {
            client_id: "chronik".into(),
            sasl: None,
            tls: None,
            connect_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(30),
            max_assignment_bytes: 256 << 20,
        }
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
    /// Whether a request has failed, has timed out or was canceled. The stream may then contain a partial response, so
    /// the connection must not be reused.
    is_broken: bool,
    /// The means to open a second connection, which checks whether the listener requires SASL if the broker closes
    /// this one. It is `None` if the client uses SASL, and after the first response.
    sasl_check: Option<(Arc<dyn Net>, ClientOptions)>,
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
        let (connection, versions) = Dialer::new(net, address, options).open().await?;
        Ok(BrokerConnection {
            address: address.clone(),
            connection,
            version_ranges: versions.api_keys.iter().map(|v| (v.api_key, (v.min_version, v.max_version))).collect(),
            versions,
            request_timeout: options.request_timeout,
            is_broken: false,
            sasl_check: None,
        })
    }

    /// Opens a connection as [`BrokerConnection::open`] does. If the listener requires SASL and `options` has no
    /// credentials, the first request fails with an error that says so.
    pub(crate) async fn open_with_sasl_check(
        net: &Arc<dyn Net>,
        address: &HostPort,
        options: &ClientOptions,
    ) -> Result<Self, ClientError> {
        let sasl_check = options.sasl.is_none().then(|| (net.clone(), options.clone()));
        Ok(BrokerConnection { sasl_check, ..BrokerConnection::open(&**net, address, options).await? })
    }

    /// Returns the host and port that this connection was opened with.
    pub fn address(&self) -> &HostPort {
        &self.address
    }

    /// Returns whether the caller must reconnect, because a request has failed or the broker has closed the connection.
    /// A node without a majority closes every connection after two seconds (`docs/decisions/failover.md`).
    pub(crate) fn is_broken(&mut self) -> bool {
        self.is_broken = self.is_broken || self.connection.was_closed_while_idle();
        self.is_broken
    }

    pub(crate) fn set_request_timeout(&mut self, timeout: Duration) {
        self.request_timeout = timeout;
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.connection.has_requests_in_flight()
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
        let call = self.connection.call(request, version);
        let result = exchange::<R, _>(&self.address, timeout, &mut self.is_broken, call).await;
        if let Some((net, options)) = self.sasl_check.take()
            && matches!(result, Err(ClientError::Call { source: CallError::Closed | CallError::Io(_), .. }))
            && let Some(error) = Box::pin(Dialer::new(&*net, &self.address, &options).missing_sasl_error()).await
        {
            return Err(error);
        }
        result
    }

    /// Sends a request without waiting for the response. Use [`BrokerConnection::receive`] to read responses in request
    /// order.
    ///
    /// # Errors
    ///
    /// Fails if the request cannot be encoded or cannot be written within the request timeout.
    pub async fn send<R: Request>(&mut self, request: &R, version: i16) -> Result<(), ClientError> {
        let BrokerConnection { address, connection, request_timeout, is_broken, .. } = self;
        exchange::<R, _>(address, *request_timeout, is_broken, connection.send(request, version)).await
    }

    /// Sends a request to which the broker does not respond, such as Produce with `acks=0`.
    ///
    /// # Errors
    ///
    /// Fails if the request cannot be encoded or cannot be written within the request timeout.
    pub async fn send_one_way<R: Request>(&mut self, request: &R, version: i16) -> Result<(), ClientError> {
        let BrokerConnection { address, connection, request_timeout, is_broken, .. } = self;
        exchange::<R, _>(address, *request_timeout, is_broken, connection.send_one_way(request, version)).await
    }

    /// Reads the response to the oldest in-flight request sent with [`BrokerConnection::send`]. Dropping the future
    /// breaks the connection.
    ///
    /// # Errors
    ///
    /// Fails if no request is in flight, the request timeout expires, or the response cannot be read or decoded.
    pub async fn receive<R: Request>(&mut self, version: i16) -> Result<R::Response, ClientError> {
        let BrokerConnection { address, connection, request_timeout, is_broken, .. } = self;
        exchange::<R, _>(address, *request_timeout, is_broken, connection.receive::<R>(version)).await
    }
}

/// Returns the API name of a request type, such as `CreateTopics` for `CreateTopicsRequest`.
fn api_name<R>() -> &'static str {
    let path = std::any::type_name::<R>();
    let name = path.rsplit("::").next().unwrap_or(path);
    name.strip_suffix("Request").unwrap_or(name)
}

/// Runs I/O on a connection with a timeout. Sets `is_broken` if the I/O fails or the future is dropped before it ends.
async fn exchange<R: Request, T>(
    address: &HostPort,
    timeout: Duration,
    is_broken: &mut bool,
    call: impl Future<Output = Result<T, CallError>>,
) -> Result<T, ClientError> {
    let api = api_name::<R>();
    let was_broken = std::mem::replace(is_broken, true);
    let result = match tokio::time::timeout(timeout, call).await {
        Ok(result) => result.map_err(|source| ClientError::Call { address: address.clone(), api, source }),
        Err(_) => Err(ClientError::Timeout { address: address.clone(), api, within: timeout }),
    };
    *is_broken = was_broken || result.is_err();
    result
}
