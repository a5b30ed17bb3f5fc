//! The network layer: accepts connections within the configured limits, authenticates clients, reads request frames and
//! writes responses in order.

mod arrivals;
mod authentication;
mod connection;
mod connections;
mod gate;
mod input;
mod listener;
mod output;
mod pipeline;
mod placement;
mod relay;

pub(crate) use arrivals::Arrivals;
pub(crate) use authentication::{
    IdentityProviders, ListenerAccounts, NodeAccounts, spawn_certificate_reloader, tls_handshake,
};
pub(crate) use connections::Connections;
pub(crate) use gate::StartupGate;
pub(crate) use listener::{Network, accept, bind_all, bind_http, spawn_forced_closer};
pub(crate) use placement::Workers;
pub(crate) use relay::connect_locally;
