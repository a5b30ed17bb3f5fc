//! Whom a listener knows: users of PLAIN by its settings; of SCRAM, and delegation tokens, by the metadata, but for the user as whom the nodes
//! log in; bearers of tokens by the keys of an identity provider.

use std::sync::Arc;

use chronik_config::{BrokerConfig, SaslConfig};
use chronik_metadata::Image;
use chronik_metadata::image::{scram_credential, scram_mechanism};
use chronik_metadata::record::DelegationTokenRecord;
use chronik_security::Principal;
use chronik_security::delegation::TokenHmac;
use chronik_security::oauth::{Bearer, BearerError};
use chronik_security::sasl::{Accounts, Mechanism, Proof};
use chronik_security::scram::{Credential, CredentialKind, Hash};

use super::Network;
use super::node_accounts::NodeAccount;

/// As of the moment in which it is made.
pub(crate) struct Known<'a> {
    network: &'a Network,
    listener: usize,
    config: Arc<BrokerConfig>,
    image: Arc<Image>,
}

impl<'a> Known<'a> {
    pub(crate) fn now(network: &'a Network, listener: usize) -> Self {
        // Other nodes come before there are metadata.
        let image = network.api.api().map_or_else(Arc::default, |api| api.image());
        Known { network, listener, config: network.settings.config(), image }
    }

    pub(crate) fn sasl(&self) -> Option<&SaslConfig> {
        self.config.listeners.get(self.listener)?.sasl.as_ref()
    }

    pub(super) fn node(&self) -> Option<&NodeAccount> {
        self.network.node_accounts.of(self.listener, &self.config, &self.image)
    }

    fn now_ms(&self) -> i64 {
        self.network.env.clock.wall_ms()
    }

    fn live_token(&self, token_id: &str) -> Option<&Arc<DelegationTokenRecord>> {
        self.image.delegation_tokens().get(token_id).filter(|token| !token.is_expired(self.now_ms()))
    }

    /// Made also where there is somebody, so that it takes as long.
    fn nobody(&self, hash: Hash, name: &str, kinds: &[CredentialKind]) -> Credential {
        Credential::of_nobody(hash, self.image.salt_secret(), name, kinds)
    }

    fn is_of_nodes(&self, proof: &Proof) -> bool {
        self.node().is_some_and(|node| match proof {
            Proof::Plain { user } => node.login.mechanism == Mechanism::Plain && node.login.user == *user,
            Proof::Scram { account: (user, hash), credential } => node.scram(*hash, user) == Some(credential),
            Proof::DelegationToken { .. } | Proof::Bearer(_) => false,
        })
    }
}

impl Accounts for Known<'_> {
    fn password(&self, user: &str) -> Option<&str> {
        self.sasl()?.passwords.get(user).map(|password| password.reveal())
    }

    fn scram(&self, hash: Hash, user: &str) -> Credential {
        let nobody = self.nobody(hash, &format!("user {user}"), &self.image.scram_kinds(hash));
        let of_node = self.node().and_then(|node| node.scram(hash, user));
        of_node.or(self.image.scram_credentials().get(&(user.to_owned(), hash))).unwrap_or(&nobody).clone()
    }

    fn delegation_token(&self, hash: Hash, token_id: &str) -> (Credential, Option<Principal>) {
        // Another salt than of a user of this name: were they equal for nobody, they would tell who is somebody.
        let nobody = self.nobody(hash, &format!("token {token_id}"), &[]);
        let found = || {
            let digest = TokenHmac::new(self.config.delegation_tokens.as_ref()?.secret_key.reveal(), token_id).digest();
            let token = self.live_token(token_id).filter(|token| token.hmac_digest == digest)?;
            let credential = token.credentials.iter().find(|kept| kept.mechanism == scram_mechanism(hash))?;
            Some((scram_credential(credential), Principal::parse(&token.owner)))
        };
        found().unwrap_or((nobody, None))
    }

    fn bearer(&self, token: &str) -> Result<Bearer, BearerError> {
        let oauth = self.sasl().and_then(|sasl| sasl.oauth.as_ref());
        let provider = self.network.identity_providers.of(self.listener);
        let (oauth, provider) = oauth.zip(provider).ok_or(BearerError::UnknownKey)?;
        provider.keys().verify(token, &oauth.expected, self.now_ms())
    }

    fn nonce(&self) -> String {
        let random = &self.network.env.random;
        format!("{:016x}{:016x}", random.next_u64(), random.next_u64())
    }

    fn holds(&self, proof: &Proof) -> bool {
        match proof {
            Proof::Plain { user } => self.password(user).is_some(),
            Proof::Scram { account, credential } => {
                self.image.scram_credentials().get(account) == Some(credential) || self.is_of_nodes(proof)
            }
            Proof::DelegationToken { token_id } => self.live_token(token_id).is_some(),
            Proof::Bearer(bearer) => {
                let provider = self.network.identity_providers.of(self.listener);
                bearer.expiry_ms > self.now_ms() && provider.is_some_and(|provider| provider.keys().vouches_for(bearer))
            }
        }
    }

    fn lifetime_ms(&self, mechanism: Mechanism, proof: &Proof) -> Option<u64> {
        let expiry_ms = match proof {
            // The nodes are not to lose each other now and then.
            _ if self.is_of_nodes(proof) => return None,
            Proof::Bearer(bearer) => Some(bearer.expiry_ms),
            Proof::DelegationToken { token_id } => self.live_token(token_id).map(|token| token.expiry_ms),
            Proof::Plain { .. } | Proof::Scram { .. } => None,
        };
        let left_ms = expiry_ms.map(|expiry_ms| expiry_ms.saturating_sub(self.now_ms()).max(1).unsigned_abs());
        left_ms.into_iter().chain(self.sasl()?.max_reauth_ms.get(&mechanism).copied()).min()
    }
}
