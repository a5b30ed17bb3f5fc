//! Broker settings for node identity, replication, the controller quorum and the metadata log.

use crate::key::ConfigType::{Boolean, Int, List, Long, String};
use crate::key::Key;
use crate::key::SupportStatus::{Extension, Internal, Removed, Supported};
use crate::key::UpdateMode::{ClusterWide, PerBroker, ReadOnly};
use crate::key::Validator::{Any, AtLeast, Distinct, SomeOf};

use super::broker;

/// The cluster and replication settings, sorted by name.
#[rustfmt::skip]
pub(super) const KEYS: &[Key] = &[
    broker("auto.leader.rebalance.enable", Boolean, Some("true"), Any, ReadOnly,
        "Whether partition leadership is periodically moved back to the preferred replicas. See \
         `leader.imbalance.check.interval.seconds`.").is(Supported),
    broker("broker.drain", Boolean, Some("false"), Any, PerBroker,
        "Whether this broker is drained. A drained broker receives no new partitions, and its partition leadership \
         and group coordination move to other brokers if possible. This can only be set dynamically; use `chronik \
         node drain`.").is(Extension),
    broker("broker.heartbeat.interval.ms", Int, Some("2000"), AtLeast(1), ReadOnly,
        "How often a broker sends a heartbeat to the controller. Values above 2000 have the effect of 2000.").is(Supported),
    broker("broker.id", Int, Some("-1"), Any, ReadOnly,
        "Older name for `node.id`, used if `node.id` is not set. -1 means not set.").is(Supported),
    broker("broker.id.generation.enable", String, None, Any, ReadOnly,
        "Removed from Kafka.").is(Removed),
    broker("broker.rack", String, None, Any, ReadOnly,
        "The rack or availability zone of this broker. Used to spread replicas and voters across racks and to let \
         consumers fetch from a replica in their own rack.").is(Supported),
    broker("broker.replacement.timeout.ms", Long, Some("900000"), AtLeast(-1), ClusterWide,
        "How long a broker can be offline before the controller reassigns its replicas and its vote, provided that \
         other nodes have the disk space and keep them spread across racks. \
         If the broker comes back, unfinished reassignments are canceled, but finished ones \
         are not reverted. Brokers marked with `chronik node drain` are exempt, because their downtime is planned. \
         -1 disables automatic reassignment.").is(Extension),
    broker("broker.session.timeout.ms", Int, Some("9000"), AtLeast(1), ReadOnly,
        "How long the controller waits for a heartbeat before it fences a broker, and how long followers must be \
         unable to connect to a leader before they take over. A broker whose process has exited is fenced \
         sooner.").is(Supported),
    broker("controlled.shutdown.enable", Boolean, Some("true"), Any, ReadOnly,
        "Whether a broker hands over its partition leadership before it shuts down."),
    broker("controlled.shutdown.max.retries", String, None, Any, ReadOnly,
        "Removed from Kafka.").is(Removed),
    broker("controlled.shutdown.retry.backoff.ms", String, None, Any, ReadOnly,
        "Removed from Kafka.").is(Removed),
    broker("controller.listener.names", List, Some(""), Distinct, ReadOnly,
        "Names of the listeners that carry controller quorum traffic. They are not advertised to clients. Unlike in \
         Kafka, the list can be empty, in which case this traffic uses the inter-broker listener.").is(Supported),
    broker("controller.performance.always.log.threshold.ms", Long, Some("2000"), AtLeast(0), ReadOnly,
        "Processing time above which a controller event is logged.").is(Internal),
    broker("controller.performance.sample.period.ms", Long, Some("60000"), AtLeast(100), ReadOnly,
        "Length of the period over which the controller samples event processing times.").is(Internal),
    broker("controller.quorum.append.linger.ms", Int, Some("25"), AtLeast(0), ReadOnly,
        "How long the quorum leader batches metadata records before writing them."),
    broker("controller.quorum.auto.join.enable", Boolean, Some("false"), Any, ReadOnly,
        "Whether a new controller automatically adds itself to the set of voters."),
    broker("controller.quorum.bootstrap.servers", List, Some(""), Distinct, ReadOnly,
        "Addresses (`host:port`) of one or more nodes of the cluster. A new node contacts them to join the cluster, \
         and several new nodes with the same list form a new cluster. If the list is empty or contains only this \
         node's address, a new node starts standalone.").is(Supported),
    broker("controller.quorum.election.backoff.max.ms", Int, Some("1000"), AtLeast(0), ReadOnly,
        "Maximum backoff before a candidate starts another election."),
    broker("controller.quorum.election.timeout.ms", Int, Some("1000"), AtLeast(0), ReadOnly,
        "How long a candidate waits to win an election before it starts a new one."),
    broker("controller.quorum.fetch.max.bytes", Int, Some("1048576"), AtLeast(1), ReadOnly,
        "Maximum amount of metadata log data in one fetch from the quorum leader."),
    broker("controller.quorum.fetch.snapshot.max.bytes", Int, Some("1048576"), AtLeast(1), ReadOnly,
        "Maximum amount of snapshot data in one fetch from the quorum leader."),
    broker("controller.quorum.fetch.timeout.ms", Int, Some("2000"), AtLeast(0), ReadOnly,
        "How long a voter can go without a successful fetch from the quorum leader before it starts an election."),
    broker("controller.quorum.request.timeout.ms", Int, Some("2000"), AtLeast(0), ReadOnly,
        "How long a quorum member waits for the response to a request."),
    broker("controller.quorum.retry.backoff.ms", Int, Some("20"), AtLeast(0), ReadOnly,
        "Backoff before a quorum member retries a failed request."),
    broker("controller.quorum.voters", List, Some(""), Distinct, ReadOnly,
        "The cluster's nodes in Kafka's static quorum format, as a list of `id@host:port`. Chronik uses the \
         addresses in the same way as `controller.quorum.bootstrap.servers`.").is(Supported),
    broker("controller.quota.window.num", Int, Some("11"), AtLeast(1), ReadOnly,
        "Number of sample windows over which the controller mutation quota (KIP-599) is measured.").is(Supported),
    broker("controller.quota.window.size.seconds", Int, Some("1"), AtLeast(1), ReadOnly,
        "Length of each sample window for the controller mutation quota.").is(Supported),
    broker("controller.socket.timeout.ms", Int, Some("30000"), Any, ReadOnly,
        "Timeout for requests from the controller to a broker."),
    broker("early.start.listeners", List, None, Distinct, ReadOnly,
        "Listeners that accept connections before the broker has finished starting."),
    broker("follower.replication.throttled.rate", Long, Some("9223372036854775807"), AtLeast(0), ClusterWide,
        "Maximum rate, in bytes per second, at which this broker fetches the replicas listed in the topic setting \
         `follower.replication.throttled.replicas`.").is(Supported),
    broker("initial.broker.registration.timeout.ms", Int, Some("60000"), AtLeast(0), ReadOnly,
        "How long a starting broker tries to register with the controller before it exits. Chronik waits at least \
         twice `broker.session.timeout.ms`, so that the session of a crashed process can expire.").is(Supported),
    broker("inter.broker.protocol.version", String, None, Any, ReadOnly,
        "Removed from Kafka.").is(Removed),
    broker("internal.metadata.delete.delay.millis", Long, Some("60000"), Any, ReadOnly,
        "Delay before obsolete metadata log segments are deleted. Internal to Kafka; Chronik ignores it.").is(Internal),
    broker("internal.metadata.log.segment.bytes", Int, None, Any, ReadOnly,
        "Segment size of the metadata log. Internal to Kafka; Chronik ignores it.").is(Internal),
    broker("internal.metadata.max.batch.size.in.bytes", Int, Some("8388608"), Any, ReadOnly,
        "Maximum batch size in the metadata log, in bytes. Internal to Kafka; Chronik ignores it.").is(Internal),
    broker("leader.imbalance.check.interval.seconds", Long, Some("300"), AtLeast(1), ReadOnly,
        "How often to check for partitions whose leadership should move back to the preferred replica. Applies only \
         if `auto.leader.rebalance.enable` is true.").is(Supported),
    broker("leader.replication.throttled.rate", Long, Some("9223372036854775807"), AtLeast(0), ClusterWide,
        "Maximum rate, in bytes per second, at which this broker sends data to out-of-sync followers from the \
         replicas listed in the topic setting `leader.replication.throttled.replicas`.").is(Supported),
    broker("metadata.feature.level.max", Int, None, AtLeast(1), ReadOnly,
        "Highest feature level that this node accepts. Set it to the cluster's current level during an upgrade, so \
         that the controller does not raise the level and the upgrade can be rolled back. The node refuses to start \
         if the value is below the cluster's level, or above the highest level of its own version. If it is not set, \
         the node accepts every level that its version supports.").is(Extension),
    broker("metadata.log.accept.end.offset", Long, Some("-1"), AtLeast(-1), ReadOnly,
        "Lets the broker start even though its metadata log has lost records that had been flushed. Set it to the \
         offset at which the log now ends. The lost metadata changes are discarded. If a topic is missing from the \
         remaining metadata, its partitions are moved aside, and `chronik topic restore` can restore them. With -1, \
         the broker does not start from such a log. A cluster node with this setting votes with the log that it has, \
         instead of fetching the metadata from the other nodes.").is(Extension),
    broker("metadata.log.dir", String, None, Any, ReadOnly,
        "Directory for the metadata log, if it should be separate from the data directory."),
    broker("metadata.log.max.record.bytes.between.snapshots", Long, Some("20971520"), AtLeast(1), ReadOnly,
        "Number of bytes of new metadata log entries after which a node writes a snapshot. A node also writes one after \
         100,000 entries. Both thresholds grow with the size of the metadata, up to 16 times.").is(Supported),
    broker("metadata.log.max.snapshot.interval.ms", Long, Some("3600000"), AtLeast(0), ReadOnly,
        "Maximum time between metadata snapshots, if the metadata has changed."),
    broker("metadata.log.segment.bytes", Int, Some("1073741824"), AtLeast(8_388_608), ReadOnly,
        "Size at which the metadata log rolls a new segment."),
    broker("metadata.log.segment.ms", Long, Some("604800000"), Any, ReadOnly,
        "Age at which the metadata log rolls a new segment."),
    broker("metadata.max.idle.interval.ms", Int, Some("500"), AtLeast(0), ReadOnly,
        "How often an idle quorum leader appends a no-op record. 0 disables these records."),
    broker("metadata.max.retention.bytes", Long, Some("104857600"), Any, ReadOnly,
        "Limit on the combined size of the retained metadata log segments and snapshots."),
    broker("metadata.max.retention.ms", Long, Some("604800000"), Any, ReadOnly,
        "How long old metadata log segments and snapshots are retained."),
    broker("metadata.read.quorum", Boolean, Some("false"), Any, ClusterWide,
        "Whether reads of topic metadata, configurations, groups and committed offsets are linearizable. If true, a \
         response reflects every change that any node acknowledged before the request was sent (Raft read index). \
         Each such request then needs a round trip to a majority of voters. If no majority is reachable, the broker \
         closes the connection so that the client tries another broker. If false, the broker responds immediately \
         from its local metadata, which can be stale.").is(Extension),
    broker("min.insync.replicas", Int, Some("2"), AtLeast(1), ClusterWide,
        "Minimum number of in-sync replicas that a partition needs to accept writes with `acks=all`. Topics can \
         override this. If it is not set, it is 2 for three or more replicas, and otherwise 1. Kafka's default is 1. \
         The value cannot differ between brokers: the first node that starts with a value stores it as the dynamic \
         cluster-wide default. After that, change it with `chronik config set --all-brokers`.").is(Supported),
    broker("node.id", Int, Some("1"), AtLeast(0), ReadOnly,
        "The ID of this node. It must be unique within the cluster and cannot be changed later. If it is not set, a \
         new standalone node uses 1, and a new node with configured peers gets an ID from the cluster. Kafka has no \
         default.").is(Supported),
    broker("num.replica.alter.log.dirs.threads", Int, None, Any, ReadOnly,
        "Number of threads that move replicas between log directories."),
    broker("num.replica.fetchers", Int, Some("1"), AtLeast(1), ClusterWide,
        "Number of fetcher threads that a follower uses for each leader broker."),
    broker("process.roles", List, Some("broker,controller"), SomeOf(&["broker", "controller"]), ReadOnly,
        "The roles of this node. A node with only the `controller` role hosts no partitions and needs only a \
         controller listener. A node with only the `broker` role never becomes a voter of the metadata quorum. Kafka \
         has no default.").is(Supported),
    broker("replica.alter.log.dirs.io.max.bytes.per.second", Long, Some("9223372036854775807"),
        AtLeast(0), ClusterWide,
        "Maximum rate, in bytes per second, for moving replicas between log directories."),
    broker("replica.fetch.backoff.ms", Int, Some("1000"), AtLeast(0), ReadOnly,
        "Backoff before a follower retries a failed fetch."),
    broker("replica.fetch.max.bytes", Int, Some("1048576"), AtLeast(0), ReadOnly,
        "Maximum amount of data that a follower requests for one partition in a single fetch.").is(Supported),
    broker("replica.fetch.min.bytes", Int, Some("1"), Any, ReadOnly,
        "Amount of data that a leader waits for before it responds to a follower's fetch."),
    broker("replica.fetch.response.max.bytes", Int, Some("10485760"), AtLeast(0), ReadOnly,
        "Maximum amount of data that a follower requests for all partitions in a single fetch.").is(Supported),
    broker("replica.fetch.wait.max.ms", Int, Some("500"), Any, ReadOnly,
        "How long a leader can wait for new data before it responds to a follower's fetch.").is(Supported),
    broker("replica.high.watermark.checkpoint.interval.ms", Long, Some("5000"), Any, ReadOnly,
        "How often the high watermarks of replicated partitions are checkpointed to disk, if they have \
         changed.").is(Supported),
    broker("replica.lag.time.max.ms", Long, Some("30000"), Any, ReadOnly,
        "How long a follower can go without catching up to the leader before it is removed from the \
         ISR.").is(Supported),
    broker("replica.selector.class", String, None, Any, ReadOnly,
        "Determines which replica a consumer fetches from (KIP-392). By default, consumers fetch from the leader. \
         With `org.apache.kafka.common.replica.RackAwareReplicaSelector`, a consumer fetches from a replica whose \
         `broker.rack` matches its `client.rack`. Custom classes are not supported.").is(Supported),
    broker("replica.socket.receive.buffer.bytes", Int, Some("65536"), Any, ReadOnly,
        "Size of the socket receive buffer for a follower's connection to a leader."),
    broker("replica.socket.timeout.ms", Int, Some("30000"), Any, ReadOnly,
        "Timeout for a follower's requests to a leader."),
    broker("replication.quota.window.num", Int, Some("11"), AtLeast(1), ReadOnly,
        "Number of sample windows over which replication quotas are measured."),
    broker("replication.quota.window.size.seconds", Int, Some("1"), AtLeast(1), ReadOnly,
        "Length of each sample window for replication quotas."),
    broker("reserved.broker.max.id", String, None, Any, ReadOnly,
        "Removed from Kafka.").is(Removed),
    broker("server.max.startup.time.ms", Long, Some("9223372036854775807"), AtLeast(0), ReadOnly,
        "How long a broker can take to start before it exits.").is(Internal),
    broker("unclean.leader.election.enable", Boolean, Some("false"), Any, ClusterWide,
        "Whether an out-of-sync replica can become leader if no in-sync replica is available. Such an election can \
         lose acknowledged records. Topics can override this.").is(Supported),
    broker("unclean.leader.election.interval.ms", Long, Some("300000"), AtLeast(1), ReadOnly,
        "How often to check for partitions that need an unclean leader election.").is(Internal),
    broker("unclean.recovery.timeout.ms", Long, Some("30000"), AtLeast(-1), ReadOnly,
        "How long a partition with an empty ISR waits for offline replicas if the available ones have crashed and \
         are too few to prove that they have all committed records. The controller then elects the most complete \
         available replica. -1 waits indefinitely.").is(Extension),
    broker("unstable.api.versions.enable", Boolean, Some("false"), Any, ReadOnly,
        "Whether the broker advertises unstable API versions. Internal to Kafka; Chronik ignores it.").is(Internal),
    broker("unstable.feature.versions.enable", Boolean, Some("false"), Any, ReadOnly,
        "Whether the broker advertises unstable feature versions. Internal to Kafka; Chronik ignores it.").is(Internal),
    broker("zookeeper.connect", String, None, Any, ReadOnly,
        "Removed from Kafka.").is(Removed),
    broker("zookeeper.connection.timeout.ms", String, None, Any, ReadOnly,
        "Removed from Kafka.").is(Removed),
    broker("zookeeper.session.timeout.ms", String, None, Any, ReadOnly,
        "Removed from Kafka.").is(Removed),
    broker("zookeeper.set.acl", String, None, Any, ReadOnly,
        "Removed from Kafka.").is(Removed),
];
