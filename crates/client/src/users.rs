//! Users and their passwords (KIP-554).

use chronik_config::Password;
use chronik_env::random::Random;
use chronik_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use chronik_protocol::messages::describe_user_scram_credentials_request::UserName;
use chronik_protocol::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
use chronik_security::sasl::Mechanism;
use chronik_security::scram::{Hash, SALT_BYTES};

use crate::client::Client;
use crate::error::{ApiError, ClientError, check};
use crate::metadata::text;

/// What changes of a user.
#[derive(Clone, Debug)]
pub enum CredentialChange {
    Set { mechanism: Mechanism, password: Password, iterations: u32 },
    Remove(Mechanism),
}

/// A user with the mechanisms by which it may log in, and the iterations of each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserInfo {
    pub name: String,
    pub mechanisms: Vec<(Mechanism, u32)>,
}

/// Kafka's number of a SCRAM mechanism; 0 stands for one that has none.
fn number(mechanism: Mechanism) -> i8 {
    mechanism.hash().map_or(0, Hash::mechanism_number)
}

impl Client {
    /// All users, or those named.
    pub async fn describe_users(&mut self, names: Option<&[String]>) -> Result<Vec<UserInfo>, ClientError> {
        let named = |names: &[String]| names.iter().map(|name| UserName::default().with_name(text(name))).collect();
        let request = DescribeUserScramCredentialsRequest::default().with_users(names.map(named));
        let response = self.any().await?.call(&request).await?;
        check(response.error_code, response.error_message.as_ref())?;
        let user = |result: chronik_protocol::messages::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult| {
            check(result.error_code, result.error_message.as_ref())?;
            let known = |of: i8| Mechanism::ALL.into_iter().find(|mechanism| of != 0 && number(*mechanism) == of);
            let infos = result.credential_infos.iter();
            let mechanisms = infos.filter_map(|info| Some((known(info.mechanism)?, info.iterations.unsigned_abs())));
            Ok(UserInfo { name: result.user.to_string(), mechanisms: mechanisms.collect() })
        };
        response.results.into_iter().map(user).collect()
    }

    /// Changes passwords of one user, all of them or none. The password itself does not leave this process.
    pub async fn alter_user(&mut self, name: &str, changes: &[CredentialChange]) -> Result<(), ClientError> {
        let (mut upsertions, mut deletions) = (Vec::new(), Vec::new());
        for change in changes {
            match change {
                CredentialChange::Set { mechanism, password, iterations } => {
                    let salt = Random::from_os().bytes(SALT_BYTES);
                    let hash = mechanism.hash().ok_or(ClientError::Unanswered("passwords of PLAIN"))?;
                    let salted_password = hash.salted_password(password.reveal(), &salt, *iterations);
                    upsertions.push(
                        ScramCredentialUpsertion::default()
                            .with_name(text(name))
                            .with_mechanism(number(*mechanism))
                            .with_iterations(i32::try_from(*iterations).unwrap_or(i32::MAX))
                            .with_salt(salt.into())
                            .with_salted_password(salted_password.into()),
                    );
                }
                CredentialChange::Remove(mechanism) => deletions
                    .push(ScramCredentialDeletion::default().with_name(text(name)).with_mechanism(number(*mechanism))),
            }
        }
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(upsertions).with_deletions(deletions);
        let response = self.administer(&request).await?;
        let result = response.results.into_iter().next();
        let result = result.ok_or(ClientError::Unanswered("AlterUserScramCredentials"))?;
        check(result.error_code, result.error_message.as_ref()).map_err(ApiError::into)
    }
}
