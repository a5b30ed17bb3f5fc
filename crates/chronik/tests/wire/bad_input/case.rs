//! Defines a test case: the input to send to the broker and the expected reaction.

use std::fmt;
use std::time::Duration;

use crate::support::broker::Broker;
use crate::support::conn::{Conn, WireError, request, response_body};
use crate::support::requests::API_VERSIONS;
use crate::support::responses::error_codes;

/// How long to wait for a response when the test case does not require one.
const OPTIONAL_RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the broker may take to log the address of a client that it disconnected.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);
const CORRELATION_ID: i32 = 77;

type Script = Box<dyn Fn(&Broker) -> Result<(), Mismatch>>;

/// The input that a test case sends to the broker.
pub enum Action {
    /// Raw bytes, after which the test waits for the broker's reaction.
    Bytes(Vec<u8>),
    /// Raw bytes, after which the test closes the connection.
    HangUp(Vec<u8>),
    /// A framed request, whose response is fully parsed.
    Call { api: i16, version: i16, framed: Vec<u8> },
    /// A multi-step scenario that checks its own results.
    Script(Script),
}

/// The reason that a test case failed.
#[derive(Debug)]
pub enum Mismatch {
    Wire(WireError),
    Unexpected { expected: String, actual: String },
}

impl<E: Into<WireError>> From<E> for Mismatch {
    fn from(e: E) -> Self {
        Mismatch::Wire(e.into())
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Mismatch::Wire(e) => write!(f, "expected a response, got: {e}"),
            Mismatch::Unexpected { expected, actual } => write!(f, "expected {expected}, got {actual}"),
        }
    }
}

/// Returns a [`Mismatch`] labeled with `what` if the two values differ.
pub fn expect_eq<T: PartialEq + fmt::Debug>(what: &str, actual: T, expected: T) -> Result<(), Mismatch> {
    if actual == expected {
        return Ok(());
    }
    Err(Mismatch::Unexpected { expected: format!("{what} {expected:?}"), actual: format!("{actual:?}") })
}

/// The expected reaction of the broker.
#[derive(Clone, Debug, PartialEq)]
pub enum Expected {
    /// The broker closes the connection without responding and logs the client's address.
    Closed,
    /// A well-formed response with exactly these error codes.
    Codes(Vec<i16>),
    /// A well-formed response with a single error code, which is one of these.
    OneOf(&'static [i16]),
    /// A well-formed response with any error codes.
    AnyResponse,
    /// Any reaction, as long as the broker keeps serving afterward.
    StaysHealthy,
    /// The test case is not run because it would harm the broker.
    Skip,
}

pub struct Case {
    pub name: String,
    pub action: Action,
    pub expected: Expected,
    /// The behavior of Apache Kafka and the reason for it, if it differs from Chronik's.
    pub kafka_override: Option<(Expected, &'static str)>,
}

/// Creates a test case that sends raw bytes and expects the broker to close the connection.
pub fn closed(name: impl Into<String>, bytes: Vec<u8>) -> Case {
    Case { name: name.into(), action: Action::Bytes(bytes), expected: Expected::Closed, kafka_override: None }
}

/// Creates a test case that sends raw bytes and then disconnects.
pub fn hang_up(name: impl Into<String>, bytes: Vec<u8>) -> Case {
    Case { name: name.into(), action: Action::HangUp(bytes), expected: Expected::StaysHealthy, kafka_override: None }
}

/// Creates a test case that sends `body` with a valid request header.
pub fn call(name: impl Into<String>, api: i16, version: i16, body: &[u8], expected: Expected) -> Case {
    framed(name, api, version, request(api, version, CORRELATION_ID, body), expected)
}

/// Creates a test case from an already framed request, which must have correlation ID 77.
pub fn framed(name: impl Into<String>, api: i16, version: i16, framed: Vec<u8>, expected: Expected) -> Case {
    Case { name: name.into(), action: Action::Call { api, version, framed }, expected, kafka_override: None }
}

pub fn code(code: i16) -> Expected {
    Expected::Codes(vec![code])
}

pub fn script(name: impl Into<String>, run: impl Fn(&Broker) -> Result<(), Mismatch> + 'static) -> Case {
    Case {
        name: name.into(),
        action: Action::Script(Box::new(run)),
        expected: Expected::StaysHealthy,
        kafka_override: None,
    }
}

impl Case {
    /// Sets a different expectation for runs against Apache Kafka.
    pub fn kafka_expects(mut self, expected: Expected, reason: &'static str) -> Case {
        self.kafka_override = Some((expected, reason));
        self
    }

    /// Skips the test case in runs against Apache Kafka, which it would harm as `reason` describes.
    pub fn skip_on_kafka(self, reason: &'static str) -> Case {
        self.kafka_expects(Expected::Skip, reason)
    }

    /// Runs the test case. The error does not include the name of the test case.
    pub fn run(&self, broker: &Broker) -> Result<(), Mismatch> {
        let expected = match &self.kafka_override {
            Some((kafka_expected, _)) if broker.is_apache_kafka() => kafka_expected,
            _ => &self.expected,
        };
        match &self.action {
            _ if *expected == Expected::Skip => Ok(()),
            Action::Script(run) => run(broker),
            Action::HangUp(bytes) => {
                // The write can fail if the broker closes the connection first, which is acceptable.
                let _ = broker.connect()?.send(bytes);
                Ok(())
            }
            Action::Bytes(bytes) => exchange(broker, bytes, None, expected),
            Action::Call { api, version, framed } => exchange(broker, framed, Some((*api, *version)), expected),
        }
    }
}

fn exchange(broker: &Broker, bytes: &[u8], call: Option<(i16, i16)>, expected: &Expected) -> Result<(), Mismatch> {
    let log_start = broker.log().len();
    let mut conn = broker.connect()?;
    let peer = conn.local_addr()?.to_string();
    // The write can fail if the broker rejects the frame before receiving all of it.
    let _ = conn.send(bytes);
    if *expected == Expected::StaysHealthy {
        conn.timeout = OPTIONAL_RESPONSE_TIMEOUT;
    }
    let actual = classify_response(conn.recv(), call);
    let is_match = match (expected, &actual) {
        (Expected::StaysHealthy, _) => true,
        (Expected::Closed, Observed::Closed) => {
            if broker.wait_for_log(log_start, &peer, LOG_TIMEOUT) {
                return Ok(());
            }
            return Err(Mismatch::Unexpected {
                expected: format!("a log line containing {peer}"),
                actual: "none".into(),
            });
        }
        (Expected::AnyResponse, Observed::Codes(_)) => true,
        (Expected::Codes(codes), Observed::Codes(actual)) => codes == actual,
        (Expected::OneOf(codes), Observed::Codes(actual)) => matches!(actual.as_slice(), [one] if codes.contains(one)),
        _ => false,
    };
    if is_match {
        Ok(())
    } else {
        Err(Mismatch::Unexpected { expected: format!("{expected:?}"), actual: format!("{actual:?}") })
    }
}

#[derive(Debug)]
#[allow(dead_code, reason = "the fields are printed through Debug when a test case fails")]
enum Observed {
    Closed,
    Codes(Vec<i16>),
    Failed(WireError),
}

fn classify_response(received: Result<Vec<u8>, WireError>, call: Option<(i16, i16)>) -> Observed {
    match (received, call) {
        (Err(WireError::Closed), _) => Observed::Closed,
        (Err(e), _) => Observed::Failed(e),
        (Ok(payload), None) => Observed::Codes(vec![payload.len() as i16]),
        (Ok(payload), Some((api, version))) => {
            let codes =
                response_body(&payload, api, version, CORRELATION_ID).and_then(|body| error_codes(api, version, body));
            codes.map_or_else(|e| Observed::Failed(e.into()), Observed::Codes)
        }
    }
}

/// Checks that the broker responds to an ApiVersions request on a new connection.
pub fn check_serving(broker: &Broker) -> Result<(), Mismatch> {
    let mut conn = broker.connect()?;
    let body = conn.call(API_VERSIONS, 0, &[])?;
    expect_eq("ApiVersions error codes", error_codes(API_VERSIONS, 0, &body)?, vec![0])
}

/// Opens a connection, converting a failure to a [`Mismatch`].
pub fn connect(broker: &Broker) -> Result<Conn, Mismatch> {
    Ok(broker.connect()?)
}
