//! As whom the nodes of a cluster log in at each other: a user of their settings, since there are no metadata before they have spoken.

use chronik_config::{BrokerConfig, NodeLogin};
use chronik_env::random::Random;
use chronik_metadata::Image;
use chronik_security::scram::{Credential, Hash, SALT_BYTES, USUAL_ITERATIONS};

/// By listener.
pub(crate) struct NodeAccounts(Vec<(usize, NodeAccount)>);

pub(super) struct NodeAccount {
    pub(super) login: NodeLogin,
    /// What a password is held against where the mechanism is SCRAM: derived once, as it takes milliseconds.
    pub(super) credential: Option<Credential>,
}

impl NodeAccounts {
    pub(crate) fn new(config: &BrokerConfig, random: &Random) -> Self {
        let account = |login: &NodeLogin| {
            let salt = random.bytes(SALT_BYTES);
            let hash = login.mechanism.hash();
            let credential = hash.map(|hash| Credential::new(hash, login.password.reveal(), salt, USUAL_ITERATIONS));
            NodeAccount { login: login.clone(), credential }
        };
        let listeners = [&config.inter_broker.controllers, &config.inter_broker.brokers];
        let accounts = listeners.into_iter().filter_map(|by| Some((by.index, account(by.login.as_ref()?))));
        NodeAccounts(accounts.collect())
    }

    /// The one of a listener; none for a broker that is alone, whose users are all in the metadata.
    pub(super) fn of(&self, listener: usize, config: &BrokerConfig, image: &Image) -> Option<&NodeAccount> {
        let has_others = !config.quorum.peers.is_empty() || image.quorum().next().is_some();
        self.0.iter().find(|(index, _)| *index == listener && has_others).map(|(_, account)| account)
    }
}

impl NodeAccount {
    /// What is held against a password for this mechanism; `None` where it is not that of the nodes.
    pub(super) fn scram(&self, hash: Hash, user: &str) -> Option<&Credential> {
        self.credential.as_ref().filter(|_| self.login.user == user && self.login.mechanism.hash() == Some(hash))
    }
}
