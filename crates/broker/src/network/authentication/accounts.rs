//! Credential lookup for a SASL listener.
//!
//! PLAIN users and the inter-node user come from the broker configuration. Other SCRAM users and delegation tokens come
//! from the cluster metadata. OAUTHBEARER tokens are verified with the identity provider's keys.

use std::sync::Arc;

use chronik_config::{BrokerConfig, SaslConfig};
use chronik_metadata::Image;
use chronik_metadata::image::{scram_credential, scram_mechanism};
use chronik_metadata::record::DelegationTokenRecord;
use chronik_security::Principal;
use chronik_security::delegation::TokenHmac;
use chronik_security::oauth::{BearerError, VerifiedToken};
use chronik_security::sasl::{Accounts, Mechanism, VerifiedCredential};
use chronik_security::scram::{Credential, CredentialKind, Hash};

use super::node_accounts::NodeAccount;
use crate::network::Network;

/// The credentials that one listener accepts, based on the configuration and metadata image at the time of creation.
pub(crate) struct ListenerAccounts<'a> {
    network: &'a Network,
    listener: usize,
    config: Arc<BrokerConfig>,
    image: Arc<Image>,
}

impl<'a> ListenerAccounts<'a> {
    pub(crate) fn current(network: &'a Network, listener: usize) -> Self {
        // Other nodes connect before this broker has loaded any metadata, so fall back to an empty image.
        let image = network.api.api().map_or_else(Arc::default, |api| api.image());
        ListenerAccounts { network, listener, config: network.settings.config(), image }
    }

    pub(crate) fn sasl(&self) -> Option<&SaslConfig> {
        self.config.listeners.get(self.listener)?.sasl.as_ref()
    }

    pub(super) fn node_account(&self) -> Option<&NodeAccount> {
        self.network.node_accounts.get(self.listener, &self.config, &self.image)
    }

    fn now_ms(&self) -> i64 {
        self.network.env.clock.wall_ms()
    }

    fn unexpired_token(&self, token_id: &str) -> Option<&Arc<DelegationTokenRecord>> {
        self.image.delegation_tokens().get(token_id).filter(|token| !token.is_expired(self.now_ms()))
    }

    /// Returns a decoy SCRAM credential for an unknown name. Callers compute it for known names too, so that timing
    /// does not reveal which names exist.
    fn decoy_credential(&self, hash: Hash, name: &str, kinds: &[CredentialKind]) -> Credential {
        Credential::decoy(hash, self.image.salt_secret(), name, kinds)
    }

    fn is_node_login(&self, proof: &VerifiedCredential) -> bool {
        self.node_account().is_some_and(|node| match proof {
            VerifiedCredential::Plain { user } => node.login.mechanism == Mechanism::Plain && node.login.user == *user,
            VerifiedCredential::Scram { account: (user, hash), credential } => {
                node.scram_credential(*hash, user) == Some(credential)
            }
            VerifiedCredential::DelegationToken { .. } | VerifiedCredential::Bearer(_) => false,
        })
    }
}

impl Accounts for ListenerAccounts<'_> {
    fn password(&self, user: &str) -> Option<&str> {
        self.sasl()?.passwords.get(user).map(|password| password.reveal())
    }

    fn scram_credential(&self, hash: Hash, user: &str) -> Credential {
        let decoy = self.decoy_credential(hash, &format!("user {user}"), &self.image.scram_kinds(hash));
        let node_credential = self.node_account().and_then(|node| node.scram_credential(hash, user));
        node_credential.or(self.image.scram_credentials().get(&(user.to_owned(), hash))).unwrap_or(&decoy).clone()
    }

    fn delegation_token(&self, hash: Hash, token_id: &str) -> (Credential, Option<Principal>) {
        // An unknown token ID gets a fake SCRAM credential. Its salt must differ from the fake salt for a user with the
        // same name, or equal salts would reveal that the name does not exist.
        let decoy = self.decoy_credential(hash, &format!("token {token_id}"), &[]);
        let lookup = || {
            let digest = TokenHmac::new(self.config.delegation_tokens.as_ref()?.secret_key.reveal(), token_id).digest();
            let token = self.unexpired_token(token_id).filter(|token| token.hmac_digest == digest)?;
            let credential = token.credentials.iter().find(|stored| stored.mechanism == scram_mechanism(hash))?;
            Some((scram_credential(credential), Principal::parse(&token.owner)))
        };
        lookup().unwrap_or((decoy, None))
    }

    fn verify_bearer(&self, token: &str) -> Result<VerifiedToken, BearerError> {
        let oauth = self.sasl().and_then(|sasl| sasl.oauth.as_ref());
        let provider = self.network.identity_providers.get(self.listener);
        let (oauth, provider) = oauth.zip(provider).ok_or(BearerError::UnknownKey)?;
        provider.keys().verify(token, &oauth.expected, self.now_ms())
    }

    fn nonce(&self) -> String {
        let random = &self.network.env.random;
        format!("{:016x}{:016x}", random.next_u64(), random.next_u64())
    }

    fn is_still_valid(&self, proof: &VerifiedCredential) -> bool {
        match proof {
            VerifiedCredential::Plain { user } => self.password(user).is_some(),
            VerifiedCredential::Scram { account, credential } => {
                self.image.scram_credentials().get(account) == Some(credential) || self.is_node_login(proof)
            }
            VerifiedCredential::DelegationToken { token_id } => self.unexpired_token(token_id).is_some(),
            VerifiedCredential::Bearer(bearer) => {
                let provider = self.network.identity_providers.get(self.listener);
                bearer.expiry_ms > self.now_ms()
                    && provider.is_some_and(|provider| provider.keys().has_signing_key(bearer))
            }
        }
    }

    fn lifetime_ms(&self, mechanism: Mechanism, proof: &VerifiedCredential) -> Option<u64> {
        let expiry_ms = match proof {
            // Inter-node sessions never expire, because that would periodically disconnect the nodes.
            _ if self.is_node_login(proof) => return None,
            VerifiedCredential::Bearer(bearer) => Some(bearer.expiry_ms),
            VerifiedCredential::DelegationToken { token_id } => {
                self.unexpired_token(token_id).map(|token| token.expiry_ms)
            }
            VerifiedCredential::Plain { .. } | VerifiedCredential::Scram { .. } => None,
        };
        let remaining_ms = expiry_ms.map(|expiry_ms| expiry_ms.saturating_sub(self.now_ms()).max(1).unsigned_abs());
        remaining_ms.into_iter().chain(self.sasl()?.max_reauth_ms.get(&mechanism).copied()).min()
    }
}
