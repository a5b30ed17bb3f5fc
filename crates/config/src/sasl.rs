//! How clients of a SASL listener prove who they are.

use std::collections::BTreeMap;

use chronik_security::sasl::Mechanism;

use crate::error::{ConfigError, ListenerError};
use crate::jaas::LoginModule;
use crate::oauth::{self, OAuthConfig};
use crate::of_listener::OfListener;
use crate::settings::Settings;
use crate::value::{Password, Value};

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const JAAS: &str = "sasl.jaas.config";
/// The option of Kafka's `PlainLoginModule` that has the password of a user begins so, and ends with the user's name.
const PASSWORD_OF: &str = "user_";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaslConfig {
    /// At least one.
    pub mechanisms: Vec<Mechanism>,
    /// Of the users of PLAIN, by name. Those of SCRAM are in the metadata.
    pub passwords: BTreeMap<String, Password>,
    /// Whom the login module of SCRAM names: a user that exists from the first start on.
    pub login: Option<(String, Password)>,
    /// There where OAUTHBEARER is offered.
    pub oauth: Option<OAuthConfig>,
    /// `connections.max.reauth.ms`: how long a session lasts, of those mechanisms for which that is not for ever.
    pub max_reauth_ms: BTreeMap<Mechanism, u64>,
    /// `connection.failed.authentication.delay.ms`
    pub failed_authentication_delay_ms: u64,
    /// `sasl.server.max.receive.size`: the most bytes of a request before somebody is let in.
    pub max_receive_bytes: u32,
}

/// `delegation.token.*`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelegationTokenConfig {
    pub secret_key: Password,
    pub expiry_time_ms: i64,
    pub max_lifetime_ms: i64,
    pub expiry_check_interval_ms: u64,
}

/// `None` without a secret key.
pub(crate) fn delegation_tokens(settings: &Settings) -> Option<DelegationTokenConfig> {
    let Some(Value::Password(secret_key)) = settings.value("delegation.token.secret.key") else { return None };
    (!secret_key.reveal().trim().is_empty()).then(|| DelegationTokenConfig {
        secret_key,
        expiry_time_ms: settings.long("delegation.token.expiry.time.ms"),
        max_lifetime_ms: settings.long("delegation.token.max.lifetime.ms"),
        expiry_check_interval_ms: settings.long("delegation.token.expiry.check.interval.ms").unsigned_abs(),
    })
}

/// # Errors
/// A mechanism is not offered, or nobody could use it.
pub(crate) fn resolve(listener: &str, settings: &OfListener<'_>) -> Result<SaslConfig, ConfigError> {
    let at = Box::new(settings.set_at(MECHANISMS));
    let mut mechanisms = Vec::new();
    for name in settings.list(MECHANISMS) {
        let mechanism = Mechanism::parse(&name).ok_or_else(|| ListenerError::Mechanism {
            listener: listener.to_owned(),
            mechanism: name,
            at: at.clone(),
        })?;
        mechanisms.push(mechanism);
    }
    if mechanisms.is_empty() {
        return Err(ListenerError::NoMechanism { listener: listener.to_owned(), at }.into());
    }
    let passwords = match mechanisms.contains(&Mechanism::Plain) {
        true => passwords(listener, settings)?,
        false => BTreeMap::new(),
    };
    let scram = mechanisms.iter().filter(|mechanism| mechanism.hash().is_some());
    let logins = scram.map(|scram| login(settings, *scram)).collect::<Result<Vec<_>, _>>()?;
    let oauth = mechanisms.contains(&Mechanism::OAuthBearer).then(|| {
        let module = login_module(settings, Mechanism::OAuthBearer)?;
        oauth::resolve(listener, &settings.of_mechanism(Mechanism::OAuthBearer), module)
    });
    let max_reauth_ms = |mechanism: &Mechanism| {
        let ms = settings.of_mechanism(*mechanism).long("connections.max.reauth.ms");
        (ms > 0).then_some((*mechanism, ms.unsigned_abs()))
    };
    Ok(SaslConfig {
        max_reauth_ms: mechanisms.iter().filter_map(max_reauth_ms).collect(),
        mechanisms,
        passwords,
        login: logins.into_iter().flatten().next(),
        oauth: oauth.transpose()?,
        failed_authentication_delay_ms: settings.long("connection.failed.authentication.delay.ms").unsigned_abs(),
        max_receive_bytes: u32::try_from(settings.long("sasl.server.max.receive.size")).unwrap_or(u32::MAX),
    })
}

/// The user and password that the login module of a mechanism names.
pub(crate) fn login(
    settings: &OfListener<'_>,
    mechanism: Mechanism,
) -> Result<Option<(String, Password)>, ConfigError> {
    let mut module = login_module(settings, mechanism)?;
    let mut option = |name| module.as_mut()?.options.remove(name).filter(|value| !value.is_empty());
    Ok(option("username").zip(option("password").map(Password::new)))
}

/// Where Kafka looks for the login module of a mechanism, and where people put it.
fn login_module(settings: &OfListener<'_>, mechanism: Mechanism) -> Result<Option<LoginModule>, ConfigError> {
    let own = settings.of_mechanism(mechanism);
    let Some(text) = own.password(JAAS) else { return Ok(None) };
    let modules = LoginModule::parse_all(text.reveal()).map_err(|expected| own.invalid(JAAS, expected))?;
    // Those for all of a listener may be of other mechanisms.
    let is_for_all = own.name(JAAS) == settings.name(JAAS);
    let possible = if is_for_all { &Mechanism::ALL[..] } else { &[mechanism] };
    if !modules.iter().all(|module| possible.iter().any(|mechanism| module.is_of(*mechanism))) {
        let expected = "Kafka's PlainLoginModule, ScramLoginModule or OAuthBearerLoginModule, as the mechanism has it";
        return Err(own.invalid(JAAS, expected));
    }
    Ok(modules.into_iter().find(|module| module.is_of(mechanism)))
}

fn passwords(listener: &str, settings: &OfListener<'_>) -> Result<BTreeMap<String, Password>, ConfigError> {
    let module = login_module(settings, Mechanism::Plain)?;
    let options = module.map(|module| module.options).unwrap_or_default();
    let of_user = |(key, password): (String, String)| Some((key.strip_prefix(PASSWORD_OF)?.to_owned(), password));
    let users = options.into_iter().filter_map(of_user).filter(|(_, password)| !password.is_empty());
    let passwords: BTreeMap<_, _> = users.map(|(user, password)| (user, Password::new(password))).collect();
    if passwords.is_empty() {
        return Err(ListenerError::NoPasswords { listener: listener.to_owned() }.into());
    }
    Ok(passwords)
}
