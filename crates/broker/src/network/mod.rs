//! Client connections: accepted within their limits, frames in, answers out.

mod accounts;
mod authentication;
mod connection;
mod connections;
mod debtors;
mod gate;
mod input;
mod jwks;
mod listener;
mod node_accounts;
mod output;
mod pipeline;
mod tls;

pub(crate) use accounts::Known;
pub(crate) use connections::Connections;
pub(crate) use debtors::Debtors;
pub(crate) use gate::Gate;
pub(crate) use jwks::IdentityProviders;
pub(crate) use listener::{Network, accept, bind_all, bind_http};
pub(crate) use node_accounts::NodeAccounts;
pub(crate) use tls::{TlsListeners, renew_certificates, secure};
