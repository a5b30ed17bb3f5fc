//! Authentication: establishes the principal of a connection with TLS or SASL, and keeps the credentials current.
//! `crate::access::authorization` decides what the principal may do.

mod accounts;
mod download;
mod jwks;
mod node_accounts;
mod rate_limiter;
mod sasl;
mod slots;
mod tls;

pub(crate) use accounts::ListenerAccounts;
pub(crate) use jwks::IdentityProviders;
pub(crate) use node_accounts::NodeAccounts;
pub(crate) use rate_limiter::AuthRateLimiter;
pub(crate) use sasl::SaslAuthenticator;
pub(crate) use slots::{HandshakeSlot, HandshakeSlots};
pub(crate) use tls::{spawn_certificate_reloader, tls_handshake};
