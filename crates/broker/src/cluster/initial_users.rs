//! Users that the settings of SASL listeners log in as: made at the start where they are missing, so that somebody can log in.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_config::SaslConfig;
use chronik_env::random::Random;
use chronik_metadata::image::scram_mechanism;
use chronik_metadata::request::{AlterScramCredentials, ScramChange};
use chronik_quorum::ControllerHandle;
use chronik_security::scram::{Credential, SALT_BYTES, USUAL_ITERATIONS};
use tokio::time::{Instant, sleep};
use tracing::info;

use super::initial_topics::PAUSE;
use crate::error::StartError;

/// Only while nobody ever had a password or a delegation token: whom somebody has removed does not come back. A controller is waited for
/// at most for `patience`.
pub(crate) async fn create_initial_users<'a>(
    controller: &ControllerHandle,
    listeners: impl Iterator<Item = &'a SaslConfig>,
    random: &Random,
    patience: Duration,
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
    let (request, give_up_at) =
        (AlterScramCredentials { changes, salt_secret, only_first: true }, Instant::now() + patience);
    let results = loop {
        match controller.alter_scram_credentials(request.clone()).await {
            // Where it was committed after all, it changes nothing the second time.
            Err(e) if e.may_be_tried_again() && Instant::now() < give_up_at => sleep(PAUSE).await,
            results => break results,
        }
    };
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
        let salt = random.bytes(SALT_BYTES);
        let credential = Credential::new(hash, password.reveal(), salt, USUAL_ITERATIONS).into();
        ScramChange { user: user.clone(), mechanism: scram_mechanism(hash), credential: Some(credential) }
    };
    hashes.map(change).collect()
}
