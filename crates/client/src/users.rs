//! Admin requests that describe and alter users' SCRAM credentials (KIP-554).

use chronik_config::Password;
use chronik_env::random::Random;
use chronik_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use chronik_protocol::messages::describe_user_scram_credentials_request::UserName;
use chronik_protocol::messages::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
use chronik_protocol::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
use chronik_security::sasl::Mechanism;
use chronik_security::scram::{Hash, SALT_BYTES};

use crate::client::Client;
use crate::error::{ApiError, ClientError, check_error};
use crate::metadata::str_bytes;

/// A change to one SCRAM credential of a user.
#[derive(Clone, Debug)]
pub enum CredentialChange {
    /// Creates or replaces the credential for a mechanism.
    Set {
        /// The mechanism, which must be SCRAM-SHA-256 or SCRAM-SHA-512.
        mechanism: Mechanism,
        /// The new password.
        password: Password,
        /// The number of PBKDF2 iterations used to salt the password.
        iterations: u32,
    },
    /// Deletes the credential for a mechanism.
    Remove(Mechanism),
}

/// A user and its SCRAM credentials, without any secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserInfo {
    /// The user name.
    pub name: String,
    /// Each SCRAM mechanism for which the user has a credential, with its iteration count.
    pub mechanisms: Vec<(Mechanism, u32)>,
}

/// Returns the Kafka protocol's ID for a SCRAM mechanism, or 0 (unknown) for any other mechanism.
fn scram_mechanism_id(mechanism: Mechanism) -> i8 {
    mechanism.hash().map_or(0, Hash::mechanism_number)
}

impl Client {
    /// Describes the SCRAM credentials of the named users, or of all users if `names` is `None`.
    ///
    /// # Errors
    ///
    /// Fails if the request fails or the broker reports an error for any user, for example because a named user does
    /// not exist.
    pub async fn describe_users(&mut self, names: Option<&[String]>) -> Result<Vec<UserInfo>, ClientError> {
        let user_names =
            |names: &[String]| names.iter().map(|name| UserName::default().with_name(str_bytes(name))).collect();
        let request = DescribeUserScramCredentialsRequest::default().with_users(names.map(user_names));
        let response = self.any_broker().await?.call(&request).await?;
        check_error(response.error_code, response.error_message.as_ref())?;
        let user = |result: DescribeUserScramCredentialsResult| {
            check_error(result.error_code, result.error_message.as_ref())?;
            let mechanism_for_id =
                |id: i8| Mechanism::ALL.into_iter().find(|mechanism| id != 0 && scram_mechanism_id(*mechanism) == id);
            let infos = result.credential_infos.iter();
            let mechanisms =
                infos.filter_map(|info| Some((mechanism_for_id(info.mechanism)?, info.iterations.unsigned_abs())));
            Ok(UserInfo { name: result.user.to_string(), mechanisms: mechanisms.collect() })
        };
        response.results.into_iter().map(user).collect()
    }

    /// Deletes all SCRAM credentials of a user, and returns their mechanisms and iteration counts.
    ///
    /// # Errors
    ///
    /// Fails if the user does not exist, or a request fails or is rejected. A repeated call deletes the rest.
    pub async fn delete_user(&mut self, name: &str) -> Result<Vec<(Mechanism, u32)>, ClientError> {
        let users = self.describe_users(Some(&[name.to_owned()])).await?;
        let credentials: Vec<_> = users.into_iter().flat_map(|user| user.mechanisms).collect();
        // Apache Kafka allows only one change per user in a request.
        for (mechanism, _) in &credentials {
            self.alter_user(name, &[CredentialChange::Remove(*mechanism)]).await?;
        }
        Ok(credentials)
    }

    /// Applies `changes` to one user's SCRAM credentials atomically. Only the salted password is sent to the broker,
    /// never the plaintext.
    ///
    /// # Errors
    ///
    /// Fails if a password is set for a mechanism other than SCRAM, the request fails, or the broker rejects a change.
    pub async fn alter_user(&mut self, name: &str, changes: &[CredentialChange]) -> Result<(), ClientError> {
        let mut upsertions = Vec::new();
        let mut deletions = Vec::new();
        for change in changes {
            match change {
                CredentialChange::Set { mechanism, password, iterations } => {
                    let salt = Random::from_os().bytes(SALT_BYTES);
                    let hash = mechanism.hash().ok_or(ClientError::NotScram)?;
                    let salted_password = hash.salted_password(password.reveal(), &salt, *iterations);
                    upsertions.push(
                        ScramCredentialUpsertion::default()
                            .with_name(str_bytes(name))
                            .with_mechanism(scram_mechanism_id(*mechanism))
                            .with_iterations(i32::try_from(*iterations).unwrap_or(i32::MAX))
                            .with_salt(salt.into())
                            .with_salted_password(salted_password.into()),
                    );
                }
                CredentialChange::Remove(mechanism) => deletions.push(
                    ScramCredentialDeletion::default()
                        .with_name(str_bytes(name))
                        .with_mechanism(scram_mechanism_id(*mechanism)),
                ),
            }
        }
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(upsertions).with_deletions(deletions);
        let response = self.call_controller(&request).await?;
        let result = response.results.into_iter().next();
        let result = result.ok_or(ClientError::IncompleteResponse("AlterUserScramCredentials"))?;
        check_error(result.error_code, result.error_message.as_ref()).map_err(ApiError::into)
    }
}
