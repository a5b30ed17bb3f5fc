//! Users that the settings of SASL listeners log in as: made at the start where they are missing, so that somebody can log in.

use std::collections::BTreeMap;

use chronik_config::SaslConfig;
use chronik_env::random::Random;
use chronik_metadata::image::scram_mechanism;
use chronik_metadata::request::{AlterScramCredentials, ScramChange};
use chronik_quorum::ControllerHandle;
use chronik_security::scram::{Credential, USUAL_ITERATIONS};
use tracing::info;

use crate::error::StartError;

/// Only while nobody ever had a password or a delegation token: whom somebody has removed does not come back.
pub(crate) async fn create_initial_users<'a>(
    controller: &ControllerHandle,
    listeners: impl Iterator<Item = &'a SaslConfig>,
    random: &Random,
) -> Result<(), StartError> {
    let image = controller.image();
    if !image.salt_secret().is_empty() {
        return Ok(());
    }
    let wanted = listeners.flat_map(|sasl| wanted(sasl, random));
    // Several listeners may name the same one.
    let changes: BTreeMap<_, _> = wanted.map(|change| ((change.user.clone(), change.mechanism), change)).collect();
    if changes.is_empty() {
        return Ok(());
    }
    let changes = changes.into_values().collect();
    let salt_secret = random.uuid().into_bytes().to_vec();
    let error = |reason: String| StartError::InitialUser { reason };
    let results =
        controller.alter_scram_credentials(AlterScramCredentials { changes, salt_secret, only_first: true }).await;
    for (user, result) in results.map_err(|e| error(e.to_string()))? {
        result.map_err(|e| error(format!("{user}: {e}")))?;
        info!(user, "there is the user that sasl.jaas.config names");
    }
    Ok(())
}

fn wanted(sasl: &SaslConfig, random: &Random) -> Vec<ScramChange> {
    let Some((user, password)) = &sasl.login else { return Vec::new() };
    let hashes = sasl.mechanisms.iter().filter_map(|mechanism| mechanism.hash());
    let change = |hash| {
        let salt = random.uuid().into_bytes().to_vec();
        let credential = Credential::new(hash, password.reveal(), salt, USUAL_ITERATIONS).into();
        ScramChange { user: user.clone(), mechanism: scram_mechanism(hash), credential: Some(credential) }
    };
    hashes.map(change).collect()
}
