//! The SASL accounts that cluster nodes use to authenticate to each other. They come from the broker configuration,
//! because nodes must connect before they have any metadata.

use chronik_config::{BrokerConfig, NodeCredentials};
use chronik_env::random::Random;
use chronik_metadata::Image;
use chronik_security::scram::{Credential, DEFAULT_ITERATIONS, Hash, SALT_BYTES};

/// The SASL accounts that nodes use to authenticate to each other, each paired with the index of its listener.
pub(crate) struct NodeAccounts(Vec<(usize, NodeAccount)>);

pub(super) struct NodeAccount {
    pub(super) login: NodeCredentials,
    /// The SCRAM credential, or `None` for other mechanisms. It is derived once because PBKDF2 takes milliseconds.
    pub(super) credential: Option<Credential>,
}

impl NodeAccounts {
    pub(crate) fn new(config: &BrokerConfig, random: &Random) -> Self {
        let account = |login: &NodeCredentials| {
            let salt = random.bytes(SALT_BYTES);
            let hash = login.mechanism.hash();
            let credential = hash.map(|hash| Credential::new(hash, login.password.reveal(), salt, DEFAULT_ITERATIONS));
            NodeAccount { login: login.clone(), credential }
        };
        let listeners = [&config.inter_broker.controllers, &config.inter_broker.brokers];
        let accounts =
            listeners.into_iter().filter_map(|listener| Some((listener.index?, account(listener.login.as_ref()?))));
        NodeAccounts(accounts.collect())
    }

    /// Returns the SASL account with which other nodes authenticate on a listener. Returns `None` on a standalone
    /// broker, which takes all SCRAM users from the metadata.
    pub(super) fn get(&self, listener: usize, config: &BrokerConfig, image: &Image) -> Option<&NodeAccount> {
        let is_clustered = !config.quorum.peers.is_empty() || image.quorum().next().is_some();
        self.0.iter().find(|(index, _)| *index == listener && is_clustered).map(|(_, account)| account)
    }
}

impl NodeAccount {
    /// Returns the SCRAM credential if `user` and `hash` match this account.
    pub(super) fn scram_credential(&self, hash: Hash, user: &str) -> Option<&Credential> {
        self.credential.as_ref().filter(|_| self.login.user == user && self.login.mechanism.hash() == Some(hash))
    }
}
