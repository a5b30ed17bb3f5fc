//! Creates SCRAM credentials at startup for the users named in `sasl.jaas.config`, so that a new cluster has a user who
//! can authenticate.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_config::SaslConfig;
use chronik_env::random::Random;
use chronik_metadata::image::scram_mechanism;
use chronik_metadata::request::{AlterScramCredentials, ScramChange};
use chronik_metadata_log::ControllerHandle;
use chronik_security::scram::{Credential, DEFAULT_ITERATIONS, SALT_BYTES};
use tokio::time::{Instant, sleep};
use tracing::info;

use super::initial_topics::RETRY_BACKOFF;
use crate::error::StartError;

/// Creates the initial SCRAM users, but only if the cluster has never had a SCRAM credential or a delegation token, so
/// a deleted user is not recreated. Retries for up to `max_wait` while the controller is unavailable.
pub(crate) async fn create_initial_users<'a>(
    controller: &ControllerHandle,
    listeners: impl Iterator<Item = &'a SaslConfig>,
    random: &Random,
    max_wait: Duration,
) -> Result<(), StartError> {
    let image = controller.image();
    // Initial users are created only if the cluster has never had a SCRAM credential or delegation token. Creating the
    // first credential or token also sets `salt_secret`, so a non-empty value means that one has existed.
    if !image.salt_secret().is_empty() {
        return Ok(());
    }
    let configured = listeners.flat_map(|sasl| initial_credentials(sasl, random));
    // Several listeners may name the same user and mechanism, so the map removes duplicates.
    let changes: BTreeMap<_, _> = configured.map(|change| ((change.user.clone(), change.mechanism), change)).collect();
    if changes.is_empty() {
        return Ok(());
    }
    let changes = changes.into_values().collect();
    let salt_secret = random.uuid().into_bytes().to_vec();
    let error = |reason: String| StartError::InitialUser { reason };
    let request = AlterScramCredentials { changes, salt_secret, bootstrap_only: true };
    let deadline = Instant::now() + max_wait;
    let results = loop {
        match controller.alter_scram_credentials(request.clone()).await {
            // Retrying is safe: if the first attempt was committed after all, the second changes nothing.
            Err(e) if e.is_retriable() && Instant::now() < deadline => sleep(RETRY_BACKOFF).await,
            results => break results,
        }
    };
    for (user, result) in results.map_err(|e| error(e.to_string()))? {
        result.map_err(|e| error(format!("{user}: {e}")))?;
        info!(
            user,
            "finished the initial SCRAM user setup: created this user from sasl.jaas.config, unless another node had \
             already set up the cluster's first users"
        );
    }
    Ok(())
}

fn initial_credentials(sasl: &SaslConfig, random: &Random) -> Vec<ScramChange> {
    let Some((user, password)) = &sasl.login else { return Vec::new() };
    let hashes = sasl.mechanisms.iter().filter_map(|mechanism| mechanism.hash());
    let change = |hash| {
        let salt = random.bytes(SALT_BYTES);
        let credential = Credential::new(hash, password.reveal(), salt, DEFAULT_ITERATIONS).into();
        ScramChange { user: user.clone(), mechanism: scram_mechanism(hash), credential: Some(credential) }
    };
    hashes.map(change).collect()
}
