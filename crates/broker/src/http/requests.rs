//! Metrics of the requests and connections that one node handles.

use chronik_protocol::{api, error};

use super::MonitoredBroker;
use super::exposition::{Exposition, MetricType};
use crate::metrics::Metrics;
use crate::network::Network;

/// The percentiles that Kafka reports, each with the label value that the JMX exporter gives it.
const QUANTILES: [(f64, &str); 6] =
    [(0.5, "0.50"), (0.75, "0.75"), (0.95, "0.95"), (0.98, "0.98"), (0.99, "0.99"), (0.999, "0.999")];

pub(super) fn write(text: &mut Exposition, broker: &MonitoredBroker) {
    write_latencies(text, &broker.network.metrics);
    write_counters(text, broker);
    write_connections(text, broker);
}

/// Writes the number and the latency of the requests of each API that has been used.
fn write_latencies(text: &mut Exposition, metrics: &Metrics) {
    let apis: Vec<_> = metrics.requests.iter().filter(|api| api.duration.count() > 0).collect();
    let help = "Time from the start of request handling until the response is ready";
    text.family("chronik_request_duration_seconds", MetricType::Histogram, help);
    for api in &apis {
        text.histogram(&[("api", &api.name)], &api.duration);
    }
    text.family("kafka_network_requestmetrics_requests", MetricType::Counter, "Number of requests handled, by API");
    for api in &apis {
        text.sample(&[("request", &api.name)], api.duration.count());
    }
    let help = "Request handling time in milliseconds, by API";
    text.family("kafka_network_requestmetrics_totaltimems", MetricType::Summary, help);
    for api in &apis {
        let quantiles_ms = api.recent.quantiles(QUANTILES.map(|(quantile, _)| quantile));
        for ((_, quantile), ms) in QUANTILES.iter().zip(quantiles_ms.into_iter().flatten()) {
            text.sample(&[("request", &api.name), ("quantile", quantile)], ms);
        }
        text.sample_with_suffix("_sum", &[("request", &api.name)], api.duration.sum().as_secs_f64() * 1e3);
        text.sample_with_suffix("_count", &[("request", &api.name)], api.duration.count());
    }
}

fn write_counters(text: &mut Exposition, broker: &MonitoredBroker) {
    let metrics = &broker.network.metrics;
    let errors = metrics.errors.lock().clone();
    text.family("kafka_network_requestmetrics_errors", MetricType::Counter, "Number of errors in responses");
    for ((api_key, code), count) in errors {
        let api = api::by_key(api_key).map_or("", |api| api.name);
        text.sample(&[("request", &api), ("error", &error::name_of(code))], count);
    }
    let statuses = metrics.http_responses.lock().clone();
    text.family("chronik_http_responses", MetricType::Counter, "Number of HTTP responses, by status code");
    for (status, count) in statuses {
        text.sample(&[("status", &status)], count);
    }
    text.family("chronik_limit_hits", MetricType::Counter, "Number of times that a limit took effect");
    for (limit, count) in metrics.limit_hits.by_label() {
        text.sample(&[("limit", &limit)], count);
    }
    let help = "Number of failed loads of the OAUTHBEARER signing keys";
    text.counter("chronik_jwks_failures", help, metrics.jwks_failures.get());
    let help = "Number of produced records appended to partition logs";
    text.counter("chronik_produced_records", help, metrics.records_in.get());
    let help = "Bytes of produced record batches appended to partition logs";
    text.counter("chronik_produced_bytes", help, metrics.bytes_in.get());
    text.counter("chronik_fetched_bytes", "Bytes of record batches sent to consumers", metrics.bytes_out.get());
    let help = "Number of requests after which a client was throttled because of a quota";
    text.counter("chronik_throttled_requests", help, metrics.throttled_requests.get());
    let help = "Number of times that a Fetch request checked a partition for records";
    text.counter("chronik_fetch_partition_checks", help, metrics.fetch_partition_checks.get());
    let help = "Number of incremental fetch sessions evicted because the cache was full";
    text.counter("chronik_fetch_session_evictions", help, broker.fetch_sessions.evictions.get());
    let help = "Number of failed TLS handshakes and SASL or HTTP authentications";
    text.counter(
        "kafka_server_socket_server_metrics_failed_authentication",
        help,
        broker.network.audit.failed_authentications.get(),
    );
    let help = "Number of connections closed because of their requests or their credentials";
    text.counter("chronik_rejected_connections", help, broker.network.connections.rejected.get());
    let help = "Number of audit events that were suppressed or did not fit in the queue for the audit topic";
    text.counter("chronik_audit_dropped_events", help, broker.network.audit.dropped_events.get());
}

fn write_connections(text: &mut Exposition, broker: &MonitoredBroker) {
    let Network { connections, requests, responses, .. } = &*broker.network;
    text.gauge("chronik_connections", "Number of open connections on the Kafka listeners", connections.total());
    let help = "Number of connections that wait because of max.connections or a connection creation rate";
    text.gauge("chronik_queued_connections", help, connections.queued());
    let help = "Number of connections refused because of a connection limit";
    text.counter("chronik_refused_connections", help, connections.refused.get());
    let help = "Number of stalled unauthenticated connections and HTTP connections closed to admit other clients";
    text.counter("chronik_evicted_connections", help, connections.evicted.get());
    let help = "Number of connections that wait to start their TLS or SASL handshake";
    text.gauge("chronik_queued_handshakes", help, connections.queued_handshakes());
    let help = "Number of password checks and HTTPS handshakes delayed by the rate limit of their IP address";
    let delayed = connections.passwords.delayed.get() + connections.https_handshakes.delayed.get();
    text.counter("chronik_delayed_authentications", help, delayed);
    let help = "Number of open connections on the listener";
    text.family("kafka_server_socket_server_metrics_connection_count", MetricType::Unknown, help);
    for (index, listener) in broker.settings.config().listeners.iter().enumerate() {
        text.sample(&[("listener", &listener.name)], connections.on_listener(index));
    }
    let help = "Bytes of requests being read or handled, limited by queued.max.request.bytes";
    text.gauge("chronik_request_bytes", help, requests.used());
    text.gauge("chronik_response_bytes", "Bytes of responses waiting to be sent to clients", responses.bytes());
    text.gauge("chronik_http_unsent_bytes", "Bytes of HTTP responses waiting to be sent", broker.unsent.bytes());
    let help = "Number of HTTP connections closed to free the memory of unread responses";
    text.counter("chronik_http_evictions", help, broker.unsent.evictions.get());
    text.gauge("chronik_fetch_sessions", "Number of incremental fetch sessions", broker.fetch_sessions.len());
    let help = "Bytes of the partition lists that are kept between fetches";
    text.gauge("chronik_fetch_session_bytes", help, broker.fetch_sessions.bytes());
    let help = "Bytes of started requests, including records that are already appended";
    text.gauge("chronik_request_in_flight_bytes", help, requests.in_flight_bytes());
    let help = "Number of requests that were queued because queued.max.request.bytes was reached";
    text.counter("chronik_request_memory_waits", help, requests.waits.get());
    let help = "Number of connections that were closed to free request or response memory";
    let closed = requests.closed_connections.get() + responses.closed_connections.get();
    text.counter("chronik_stalled_connections_closed", help, closed);
}
