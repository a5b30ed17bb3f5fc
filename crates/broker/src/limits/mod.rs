//! Limits on the memory, bandwidth and CPU time that clients use.

pub(crate) mod backpressure;

pub(crate) mod budget;

pub(crate) mod quotas;

pub(crate) mod offload;

pub(crate) mod time_slice;
