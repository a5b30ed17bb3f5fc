//! Resolves the SASL settings of a listener, and the delegation token settings.

use std::collections::BTreeMap;

use chronik_security::sasl::Mechanism;

use crate::error::ConfigError;
use crate::jaas::LoginModule;
use crate::listener_settings::ListenerSettings;
use crate::oauth::{self, OAuthConfig};
use crate::settings::Settings;
use crate::value::{Password, Value};

const MECHANISMS_KEY: &str = "sasl.enabled.mechanisms";
const JAAS_KEY: &str = "sasl.jaas.config";
/// Prefix of the `PlainLoginModule` options that define users, as in `user_alice="secret"`.
const USER_OPTION_PREFIX: &str = "user_";

/// The SASL settings of a listener.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SaslConfig {
    /// The enabled mechanisms. A listener of this node has at least one.
    pub mechanisms: Vec<Mechanism>,
    /// Passwords of SASL/PLAIN users, by username. SCRAM credentials are stored in the metadata log instead.
    pub passwords: BTreeMap<String, Password>,
    /// The username and password from the SCRAM login module in `sasl.jaas.config`, if any. This user can authenticate
    /// from the broker's first start.
    pub login: Option<(String, Password)>,
    /// Token validation settings, or `None` if OAUTHBEARER is not enabled.
    pub oauth: Option<OAuthConfig>,
    /// `connections.max.reauth.ms`: the maximum session lifetime for each mechanism (KIP-368). A mechanism without an
    /// entry has no limit.
    pub max_reauth_ms: BTreeMap<Mechanism, u64>,
    /// `connection.failed.authentication.delay.ms`
    pub failed_authentication_delay_ms: u64,
    /// `sasl.server.max.receive.size`: the maximum request size on an unauthenticated connection.
    pub max_receive_bytes: u32,
}

/// The `delegation.token.*` settings (KIP-48).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelegationTokenConfig {
    /// The secret that signs tokens. It must be the same on all brokers.
    pub secret_key: Password,
    /// Time after which a token expires unless it is renewed.
    pub expiry_time_ms: i64,
    /// Time from a token's creation after which it can no longer be renewed.
    pub max_lifetime_ms: i64,
    /// Interval between removals of expired tokens.
    pub expiry_check_interval_ms: u64,
}

/// Returns the delegation token settings, or `None` if `delegation.token.secret.key` is missing or blank.
pub(crate) fn delegation_tokens(settings: &Settings) -> Option<DelegationTokenConfig> {
    let Some(Value::Password(secret_key)) = settings.value("delegation.token.secret.key") else { return None };
    (!secret_key.reveal().trim().is_empty()).then(|| DelegationTokenConfig {
        secret_key,
        expiry_time_ms: settings.long("delegation.token.expiry.time.ms"),
        max_lifetime_ms: settings.long("delegation.token.max.lifetime.ms"),
        expiry_check_interval_ms: settings.long("delegation.token.expiry.check.interval.ms").unsigned_abs(),
    })
}

/// Resolves the SASL settings of `listener`.
///
/// # Errors
///
/// Returns an error if no mechanism is enabled, if a mechanism is unsupported or lacks its settings (users for PLAIN, a
/// JWKS URL for OAUTHBEARER), or if the JAAS or OAuth settings are invalid.
pub(crate) fn resolve(listener: &str, settings: &ListenerSettings<'_>) -> Result<SaslConfig, ConfigError> {
    let at = settings.location(MECHANISMS_KEY);
    let mut mechanisms = Vec::new();
    for name in settings.list(MECHANISMS_KEY) {
        let mechanism = Mechanism::parse(&name).ok_or_else(|| {
            ConfigError(format!(
                "listener {listener} enables unsupported SASL mechanism {name} ({at}); set sasl.enabled.mechanisms to \
                 one or more of SCRAM-SHA-256, SCRAM-SHA-512, PLAIN and OAUTHBEARER"
            ))
        })?;
        mechanisms.push(mechanism);
    }
    if mechanisms.is_empty() {
        return Err(ConfigError(format!(
            "listener {listener} uses SASL but enables no mechanism ({at}); set sasl.enabled.mechanisms, for example \
             to SCRAM-SHA-256"
        )));
    }
    let passwords = match mechanisms.contains(&Mechanism::Plain) {
        true => passwords(listener, settings)?,
        false => BTreeMap::new(),
    };
    let scram = mechanisms.iter().filter(|mechanism| mechanism.hash().is_some());
    let logins = scram.map(|scram| login_credentials(settings, *scram)).collect::<Result<Vec<_>, _>>()?;
    let oauth = mechanisms.contains(&Mechanism::OAuthBearer).then(|| {
        let module = login_module(settings, Mechanism::OAuthBearer)?;
        oauth::resolve(listener, &settings.for_mechanism(Mechanism::OAuthBearer), module)
    });
    let max_reauth_ms = |mechanism: &Mechanism| {
        let ms = settings.for_mechanism(*mechanism).long("connections.max.reauth.ms");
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

/// Returns the SASL settings of another node's controller listener. They contain only the mechanisms that this node may
/// use: `sasl.mechanism.controller.protocol`, followed by the enabled ones.
pub(crate) fn resolve_client(settings: &ListenerSettings<'_>) -> SaslConfig {
    let names = settings.text("sasl.mechanism.controller.protocol").into_iter().chain(settings.list(MECHANISMS_KEY));
    SaslConfig { mechanisms: names.filter_map(|name| Mechanism::parse(&name)).collect(), ..SaslConfig::default() }
}

/// Returns the `username` and `password` options of the login module for `mechanism`, or `None` if either is missing.
pub(crate) fn login_credentials(
    settings: &ListenerSettings<'_>,
    mechanism: Mechanism,
) -> Result<Option<(String, Password)>, ConfigError> {
    let mut module = login_module(settings, mechanism)?;
    let mut option = |name| module.as_mut()?.options.remove(name).filter(|value| !value.is_empty());
    Ok(option("username").zip(option("password").map(Password::new)))
}

/// Returns the login module for `mechanism` from the most specific `sasl.jaas.config` that is set: for the mechanism,
/// for the listener, or for the whole broker.
fn login_module(settings: &ListenerSettings<'_>, mechanism: Mechanism) -> Result<Option<LoginModule>, ConfigError> {
    let mechanism_settings = settings.for_mechanism(mechanism);
    let Some(text) = mechanism_settings.password(JAAS_KEY) else { return Ok(None) };
    let modules = LoginModule::parse_all(text.reveal())
        .map_err(|expected| mechanism_settings.invalid_value(JAAS_KEY, expected))?;
    // A `sasl.jaas.config` without a mechanism prefix can also contain modules for other mechanisms.
    let is_shared = mechanism_settings.effective_name(JAAS_KEY) == settings.effective_name(JAAS_KEY);
    let allowed_mechanisms = if is_shared { &Mechanism::ALL[..] } else { &[mechanism] };
    if !modules.iter().all(|module| allowed_mechanisms.iter().any(|mechanism| module.handles_mechanism(*mechanism))) {
        let expected = "the Kafka login module that matches the SASL mechanism: PlainLoginModule, ScramLoginModule or \
             OAuthBearerLoginModule";
        return Err(mechanism_settings.invalid_value(JAAS_KEY, expected));
    }
    Ok(modules.into_iter().find(|module| module.handles_mechanism(mechanism)))
}

fn passwords(listener: &str, settings: &ListenerSettings<'_>) -> Result<BTreeMap<String, Password>, ConfigError> {
    let module = login_module(settings, Mechanism::Plain)?;
    let options = module.map(|module| module.options).unwrap_or_default();
    let parse_user =
        |(key, password): (String, String)| Some((key.strip_prefix(USER_OPTION_PREFIX)?.to_owned(), password));
    let users = options.into_iter().filter_map(parse_user).filter(|(_, password)| !password.is_empty());
    let passwords: BTreeMap<_, _> = users.map(|(user, password)| (user, Password::new(password))).collect();
    if passwords.is_empty() {
        return Err(ConfigError(format!(
            "listener {listener} enables SASL/PLAIN but defines no users; add options such as user_alice=\"secret\" to \
             listener.name.{}.plain.sasl.jaas.config",
            listener.to_ascii_lowercase()
        )));
    }
    Ok(passwords)
}
