//! Broker settings for listeners, connections and requests.

use crate::key::ConfigType::{Boolean, Int, List, Long, String};
use crate::key::Key;
use crate::key::SupportStatus::{Extension, Supported};
use crate::key::UpdateMode::{ClusterWide, ReadOnly};
use crate::key::Validator::{Any, AtLeast, Distinct};

use super::broker;

/// The network settings, sorted by name.
#[rustfmt::skip]
pub(super) const KEYS: &[Key] = &[
    broker("advertised.listeners", List, None, Distinct, ReadOnly,
        "The addresses that the broker advertises to clients, as one `NAME://host:port` per listener. An empty host \
         means this machine's host name. For a listener without an entry, the broker advertises the address that the \
         client connected to. If this is set by an environment variable and `listeners` is not set, the listeners \
         are derived from it, as in Kafka container images.").is(Supported),
    broker("allow.insecure.listeners", Boolean, Some("false"), Any, ReadOnly,
        "Allows listeners and the HTTP server to bind non-loopback addresses without authentication, and allows \
         other insecure configurations, such as SASL/PLAIN without TLS. If false, the broker refuses to start with \
         such a configuration. The `--insecure` flag sets this to true.").is(Extension),
    broker("connections.max.idle.ms", Long, Some("600000"), Any, ReadOnly,
        "How long a connection can be idle before the broker closes it. -1 keeps idle connections open.").is(Supported),
    broker("fetch.max.bytes", Int, Some("57671680"), AtLeast(1_024), ReadOnly,
        "Maximum amount of record data in one Fetch response, regardless of how much the client requests. Chronik \
         also limits each response to 16 MiB, or less while many clients are slow to read their responses. The \
         client gets the remaining data with its next fetch. The first batch is always returned in full, even if it \
         exceeds the limit.").is(Supported),
    broker("fetch.purgatory.purge.interval.requests", Int, Some("1000"), Any, ReadOnly,
        "Number of completed Fetch requests that can accumulate in the purgatory before they are purged."),
    broker("http.allowed.hosts", List, Some(""), Distinct, ReadOnly,
        "Additional host names, without ports, under which the HTTP server can be reached. `*.example.com` matches \
         all names in that domain, and `*` matches every name. To prevent DNS rebinding attacks, the server rejects \
         requests with any other `Host` header, except for IP addresses, names without a dot, names that end in \
         `.localhost`, `.internal`, `.svc` or `.cluster.local`, the machine's host name, and the hosts in the \
         listener and quorum settings.").is(Extension),
    broker("http.api.enable", Boolean, Some("true"), Any, ReadOnly,
        "Whether this node serves the HTTP API and the web console. They accept the users of the listener in \
         `http.security.listener.name`, or else of a client listener, and require a login if any listener for \
         clients or brokers does.").is(Extension),
    broker("http.listener", String, Some("127.0.0.1:9644-9743"), Any, ReadOnly,
        "Address (`host:port`) of the HTTP server for the console, the API, health checks and metrics. With a \
         range of ports (`host:first-last`), the server uses the first free one, so that several nodes can \
         share a host. An empty value disables the server.").is(Extension),
    broker("http.security.listener.name", String, None, Any, ReadOnly,
        "Name of a listener whose TLS settings and users also apply to the HTTP server. The listener must require \
         authentication. Reading metrics then requires the Describe permission on the cluster. HTTP clients \
         authenticate with a password (Basic), a token (Bearer) or a client certificate.").is(Extension),
    broker("inter.broker.listener.name", String, None, Any, ReadOnly,
        "Name of the listener that brokers use to replicate partitions. It also carries controller \
         quorum traffic if there is no controller listener. If this is not set, \
         `security.inter.broker.protocol` selects the listener.").is(Supported),
    broker("listener.security.protocol.map", String, Some("SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT"),
        Any, ReadOnly,
        "The security protocol of each listener, as `NAME:PROTOCOL` pairs. The default covers listeners that are \
         named after their protocol, and controller listeners then use `PLAINTEXT`. If you set this, include every \
         listener.").is(Supported),
    broker("listeners", List, Some("PLAINTEXT://127.0.0.1:9092"), Distinct, ReadOnly,
        "The addresses on which the broker accepts connections, as a list of `NAME://host:port`. An empty host binds \
         all interfaces. Chronik's default binds only the loopback interface, whereas Kafka's (`PLAINTEXT://:9092`) \
         binds all interfaces. Unlike in Kafka, listeners cannot be added or removed without a restart.").is(Supported),
    broker("max.connection.creation.rate", Int, Some("2147483647"), AtLeast(0), ClusterWide,
        "Maximum number of new connections that the broker accepts per second. Additional connections \
         are delayed.").is(Supported),
    broker("max.connections", Int, Some("2147483647"), AtLeast(0), ClusterWide,
        "Maximum number of open connections across all listeners. At the limit, new connections wait for room, \
         except those of nodes and on their dedicated listeners. The open file limit also applies.").is(Supported),
    broker("max.connections.per.ip", Int, Some("2147483647"), AtLeast(0), ClusterWide,
        "Maximum number of open connections from one IP address. If this is not set, each non-loopback address can \
         use 90% of the connections that the process's open file limit allows.").is(Supported),
    broker("max.connections.per.ip.overrides", String, Some(""), Any, ClusterWide,
        "Connection limits for specific IP addresses, as comma-separated `address:count` pairs that override \
         `max.connections.per.ip`.").is(Supported),
    broker("max.in.flight.requests.per.connection", Int, Some("64"), AtLeast(1), ReadOnly,
        "Maximum number of requests from one connection that the broker processes concurrently. At the limit, the \
         broker stops reading from that connection until a request completes.").is(Extension),
    broker("max.incremental.fetch.session.cache.slots", Int, Some("1000"), AtLeast(0), ReadOnly,
        "Maximum number of cached incremental fetch sessions (KIP-227). A client that does not get a session sends \
         full fetch requests.").is(Supported),
    broker("max.request.partition.size.limit", Int, Some("2000"), AtLeast(1), ReadOnly,
        "Maximum number of partitions in one DescribeTopicPartitions response.").is(Supported),
    broker("num.io.threads", Int, Some("8"), AtLeast(1), ClusterWide,
        "Number of request handler threads."),
    broker("num.network.threads", Int, Some("3"), AtLeast(1), ClusterWide,
        "Number of network threads for each listener."),
    broker("queued.max.request.bytes", Long, Some("536870912"), AtLeast(-1), ReadOnly,
        "Limit on the total size of the requests that the broker is reading or processing, across all \
         connections. At the limit, clients' requests of more than 4 KiB take turns in a reserve of another quarter \
         of this size. Records count only until they are appended. -1 means no limit, \
         which is Kafka's default.").is(Supported),
    broker("queued.max.requests", Int, Some("500"), AtLeast(1), ReadOnly,
        "Maximum number of requests that can wait for a handler thread. At the limit, the broker stops reading \
         requests."),
    broker("request.timeout.ms", Int, Some("30000"), Any, ReadOnly,
        "Timeout for requests that the broker sends to other nodes."),
    broker("socket.connection.setup.timeout.max.ms", Long, Some("30000"), Any, ReadOnly,
        "Upper bound for the connect timeout of outgoing connections, which grows after each failure."),
    broker("socket.connection.setup.timeout.ms", Long, Some("10000"), Any, ReadOnly,
        "Initial connect timeout for outgoing connections."),
    broker("socket.listen.backlog.size", Int, Some("16384"), AtLeast(1), ReadOnly,
        "Number of pending connections that the operating system queues until the broker accepts them. If the queue \
         is full, a connecting client is delayed by about a second. Linux limits the size to `net.core.somaxconn`. \
         Kafka's default is 50.").is(Supported),
    broker("socket.receive.buffer.bytes", Int, Some("-1"), Any, ReadOnly,
        "Size of the socket receive buffer (`SO_RCVBUF`) for client connections. -1 lets the operating system tune \
         the size for each connection. Kafka's default is 102400.").is(Supported),
    broker("socket.request.max.bytes", Int, Some("104857600"), AtLeast(1), ReadOnly,
        "Maximum size of a request. The broker closes a connection that sends a larger size prefix.").is(Supported),
    broker("socket.send.buffer.bytes", Int, Some("-1"), Any, ReadOnly,
        "Size of the socket send buffer (`SO_SNDBUF`) for connections from clients and other nodes. A fixed size \
         limits the throughput of links with a long round-trip time. -1 lets the operating system tune the size for \
         each connection. Kafka's default is 102400.").is(Supported),
];
