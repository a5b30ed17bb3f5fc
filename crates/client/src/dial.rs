//! Opens connections to brokers. An error names the step that failed and its likely cause.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use chronik_config::HostPort;
use chronik_env::net::Net;
use chronik_protocol::StrBytes;
use chronik_protocol::error::ErrorCode;
use chronik_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use chronik_protocol::request::Message;
use chronik_tls::Connector;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rustls::{AlertDescription, CertificateError};
use tokio::time::{Instant, timeout, timeout_at};

use crate::broker::ClientOptions;
use crate::connection::{CallError, Connection};
use crate::error::{ClientError, check_error};
use crate::sasl::{self, SaslAuthError};

/// The time for which a connection attempt runs alone before the next address is tried as well.
const ATTEMPT_DELAY: Duration = Duration::from_millis(500);
const NO_RESPONSE: &str = "the port accepts connections, but the process does not respond; it may be frozen, \
                           overloaded, at max.connections or waiting for the cluster metadata";

/// Returns the result of the first attempt that succeeds, or the errors of all attempts in their order. The next
/// attempt starts when one fails or after a short delay, so an address that hangs does not block the rest (RFC 8305).
pub(crate) async fn first_success<T, E>(attempts: Vec<impl Future<Output = Result<T, E>>>) -> Result<T, Vec<E>> {
    let mut waiting = attempts.into_iter().enumerate();
    let mut running = FuturesUnordered::new();
    let mut errors = BTreeMap::new();
    loop {
        if let Some((index, attempt)) = waiting.next() {
            running.push(async move { (index, attempt.await) });
        }
        match timeout(ATTEMPT_DELAY, running.next()).await {
            Ok(Some((_, Ok(value)))) => return Ok(value),
            Ok(Some((index, Err(error)))) => drop(errors.insert(index, error)),
            Ok(None) => return Err(errors.into_values().collect()),
            Err(_) => {}
        }
    }
}

/// The setup of one connection, whose steps share the connect timeout.
pub(crate) struct Dialer<'a> {
    net: &'a dyn Net,
    address: &'a HostPort,
    options: &'a ClientOptions,
    deadline: Instant,
}

impl<'a> Dialer<'a> {
    pub(crate) fn new(net: &'a dyn Net, address: &'a HostPort, options: &'a ClientOptions) -> Self {
        Dialer { net, address, options, deadline: Instant::now() + options.connect_timeout }
    }

    /// Returns an authenticated connection to the first IP address of the host that responds, and the broker's API
    /// versions.
    pub(crate) async fn open(&self) -> Result<(Connection, ApiVersionsResponse), ClientError> {
        let lookup = self.net.resolve(&self.address.host, self.address.port);
        let resolved = self.step("the DNS lookup", "check this machine's name servers", lookup).await?;
        let resolved = resolved.map_err(|e| {
            self.unreachable(format!("the DNS lookup failed, so the host name cannot be resolved ({e})"))
        })?;
        let attempts = resolved.into_iter().map(|ip| async move {
            let connection = self.connect(ip).await.map_err(|error| (false, error))?;
            self.negotiate(connection, ip).await.map_err(|error| (true, error))
        });
        first_success(attempts.collect()).await.map_err(|errors| {
            // A name such as `localhost` often has one IP address on which nothing listens. The error of an address
            // that accepted the connection is more informative.
            let error = errors.into_iter().max_by_key(|(was_accepted, _)| *was_accepted).map(|(_, error)| error);
            error.unwrap_or_else(|| self.unreachable("the DNS lookup returned no IP address".into()))
        })
    }

    /// Returns the error for a client without credentials if the listener requires SASL. Such a listener closes the
    /// connection without a response, so only a second connection can determine the cause.
    pub(crate) async fn missing_sasl_error(&self) -> Option<ClientError> {
        let (mut connection, _) = self.open().await.ok()?;
        let mechanisms = timeout_at(self.deadline, sasl::enabled_mechanisms(&mut connection)).await.ok()??;
        let protocol = if self.options.tls.is_some() { "SASL_SSL" } else { "SASL_PLAINTEXT" };
        Some(self.unreachable(format!(
            "this port requires authentication with SASL ({mechanisms}): set security.protocol to {protocol}, and set \
             sasl.mechanism and the credentials"
        )))
    }

    async fn connect(&self, ip: SocketAddr) -> Result<Connection, ClientError> {
        let connecting = Connection::connect(self.net, ip, &self.options.client_id);
        let cause = "the host may be down, or a firewall may drop the packets";
        self.step("the TCP connection", cause, connecting).await?.map_err(|e| {
            self.unreachable(match e.kind() {
                io::ErrorKind::ConnectionRefused => format!("no process listens on this port: {e}"),
                _ => format!("the TCP connection failed: {e}"),
            })
        })
    }

    async fn secure(&self, connection: Connection) -> Result<Connection, ClientError> {
        let Some(tls) = &self.options.tls else { return Ok(connection) };
        let handshake = self.step("the TLS handshake", NO_RESPONSE, connection.with_tls(tls, &self.address.host));
        handshake.await?.map_err(|e| self.tls_error(&e))
    }

    /// Starts TLS, requests the broker's API versions, and authenticates. If the broker does not support the latest
    /// ApiVersions version, reconnects and retries with version 0.
    async fn negotiate(
        &self,
        connection: Connection,
        ip: SocketAddr,
    ) -> Result<(Connection, ApiVersionsResponse), ClientError> {
        const STEP: &str = "the ApiVersions request";
        let mut connection = self.secure(connection).await?;
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("chronik"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        let max_version = <ApiVersionsRequest as Message>::VERSIONS.max;
        let response = match self.step(STEP, NO_RESPONSE, connection.call(&request, max_version)).await? {
            Ok(response) if response.error_code != ErrorCode::UnsupportedVersion.code() => Ok(response),
            Ok(_) | Err(CallError::Decode(_)) => {
                connection = self.secure(self.connect(ip).await?).await?;
                self.step(STEP, NO_RESPONSE, connection.call(&ApiVersionsRequest::default(), 0)).await?
            }
            Err(e) => Err(e),
        };
        let response = response.map_err(|e| match e {
            // In TLS 1.3, the client learns from the first read that the broker has rejected its certificate.
            CallError::Io(e) if as_tls_error(&e).is_some() => self.tls_error(&e),
            CallError::Http | CallError::Tls => self.unreachable(e.to_string()),
            source => ClientError::Call { address: self.address.clone(), api: "ApiVersions", source },
        })?;
        check_error(response.error_code, None)?;
        self.authenticate(&mut connection).await?;
        Ok((connection, response))
    }

    async fn authenticate(&self, connection: &mut Connection) -> Result<(), ClientError> {
        let Some(credentials) = &self.options.sasl else { return Ok(()) };
        let exchange = self.step("SASL authentication", NO_RESPONSE, credentials.authenticate(connection));
        exchange.await?.map_err(|error| match error {
            SaslAuthError::Api(error) => ClientError::Api(error),
            SaslAuthError::Call(source) => {
                ClientError::Call { address: self.address.clone(), api: "SaslAuthenticate", source }
            }
            SaslAuthError::Scram(error) => self.unreachable(format!("invalid SASL response from the broker: {error}")),
        })
    }

    /// Runs one step of the setup. If the deadline passes, the error contains its `name` and the likely `cause`.
    async fn step<T>(&self, name: &str, cause: &str, step: impl Future<Output = T>) -> Result<T, ClientError> {
        let ms = self.options.connect_timeout.as_millis();
        let timed_out = |_| self.unreachable(format!("{name} timed out after {ms} ms: {cause}"));
        timeout_at(self.deadline, step).await.map_err(timed_out)
    }

    fn tls_error(&self, error: &io::Error) -> ClientError {
        let is_alert = matches!(as_tls_error(error), Some(rustls::Error::AlertReceived(_)));
        let property = self.options.tls.as_ref().filter(|_| is_alert).and_then(Connector::unsupported_property);
        let hint = property.map(|property| format!("; a possible cause is that {property}")).unwrap_or_default();
        self.unreachable(match tls_cause(error) {
            Some(cause) => format!("the TLS handshake failed because {cause} ({error}){hint}"),
            None => format!("the TLS handshake failed: {error}{hint}"),
        })
    }

    fn unreachable(&self, reason: String) -> ClientError {
        ClientError::Unreachable { address: self.address.clone(), reason }
    }
}

fn as_tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Returns the cause of a failed TLS handshake and its remedy, in terms of Kafka's client settings.
fn tls_cause(error: &io::Error) -> Option<&'static str> {
    use AlertDescription as Alert;
    use CertificateError as Invalid;
    let Some(error) = as_tls_error(error) else {
        let is_closed = matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset);
        return is_closed.then_some(
            "the server closed the connection: if this port does not use TLS, set security.protocol to PLAINTEXT or \
             SASL_PLAINTEXT",
        );
    };
    Some(match error {
        rustls::Error::InvalidCertificate(invalid) => match invalid {
            Invalid::Expired | Invalid::ExpiredContext { .. } => "the broker's certificate has expired: renew it",
            Invalid::NotValidYet | Invalid::NotValidYetContext { .. } => {
                "the broker's certificate is not valid yet: check this machine's clock"
            }
            Invalid::UnknownIssuer | Invalid::BadSignature => {
                "the broker's certificate is not trusted: set ssl.truststore.location to a store that contains its CA"
            }
            Invalid::NotValidForName | Invalid::NotValidForNameContext { .. } => {
                "the broker's certificate does not match the host name: connect with a name that the certificate \
                 lists, or issue a certificate for this name"
            }
            _ => "the broker's certificate is invalid",
        },
        rustls::Error::AlertReceived(alert) => match alert {
            Alert::CertificateRequired => "this port requires a client certificate: set ssl.keystore.location",
            Alert::CertificateExpired => "the client's certificate has expired or is not valid yet",
            Alert::UnknownCA | Alert::BadCertificate | Alert::CertificateUnknown | Alert::CertificateRevoked => {
                "the broker does not trust the client's certificate"
            }
            _ => return None,
        },
        rustls::Error::InvalidMessage(_) => "this port does not use TLS: it may be an HTTP port",
        _ => return None,
    })
}
