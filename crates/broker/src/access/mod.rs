//! Authorization and the audit log.

pub(crate) mod authorization;

pub(crate) mod audit;
