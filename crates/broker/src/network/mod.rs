//! The network layer: accepts connections within the configured limits, authenticates clients, reads request frames and
//! writes responses in order.

mod accounts;
mod auth_rate_limiter;
mod authentication;
mod connection;
mod connections;
mod gate;
mod input;
mod jwks;
mod listener;
mod node_accounts;
mod output;
mod pipeline;
mod tls;

pub(crate) use accounts::ListenerAccounts;
pub(crate) use auth_rate_limiter::AuthRateLimiter;
pub(crate) use connections::Connections;
pub(crate) use gate::StartupGate;
pub(crate) use jwks::IdentityProviders;
pub(crate) use listener::{Network, accept, bind_all, bind_http};
pub(crate) use node_accounts::NodeAccounts;
pub(crate) use tls::{TlsListeners, spawn_certificate_reloader, tls_handshake};
