//! This node's part in the cluster: joining it, following its metadata, and replicating from other nodes.

pub(crate) mod audit_topic;

pub(crate) mod lifecycle;

pub(crate) mod reconciler;

pub(crate) mod replication;

pub(crate) mod certificates;

pub(crate) mod peers;
