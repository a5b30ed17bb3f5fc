//! The settings, state and helpers that all other modules share.

pub(crate) mod wire;

pub(crate) mod topics;

pub(crate) mod settings;

pub(crate) mod origin;

pub(crate) mod state;

pub(crate) mod stop;

pub(crate) mod log_limit;
