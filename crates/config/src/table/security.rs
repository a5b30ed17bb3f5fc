//! Broker settings for TLS, SASL, delegation tokens and authorization.

use crate::key::ConfigType::{Boolean, Class, Double, Int, List, Long, Password, Short, String};
use crate::key::Key;
use crate::key::SupportStatus::{Extension, Removed, Supported, UnsupportedSecurity};
use crate::key::UpdateMode::{PerBroker, ReadOnly};
use crate::key::Validator::{Any, AtLeast, Between, Distinct, OneOf, OneOfAnyCase};

use super::broker;

/// The security settings, sorted by name.
#[rustfmt::skip]
pub(super) const KEYS: &[Key] = &[
    broker("allow.everyone.if.no.acl.found", Boolean, Some("false"), Any, ReadOnly,
        "Whether all principals can perform any operation on a resource that has no ACLs. If false, only super users \
         can access such a resource.").is(Supported),
    broker("audit.topic.enable", Boolean, Some("true"), Any, ReadOnly,
        "Whether audit events, such as administrative changes and denied requests, are written to the `__audit` \
         topic in addition to the broker's log. Applies only if an authorizer is configured.").is(Extension),
    broker("authorizer.class.name", String, Some(""), Any, ReadOnly,
        "Set this to `org.apache.kafka.metadata.authorizer.StandardAuthorizer` to enforce the ACLs stored in the \
         cluster metadata. If it is empty, authorization is disabled and every principal can perform any operation. \
         Custom authorizers are not supported.").is(Supported),
    broker("connection.failed.authentication.delay.ms", Int, Some("100"), AtLeast(0), ReadOnly,
        "How long the broker waits before it closes a connection that failed to authenticate.").is(Supported),
    broker("connections.max.reauth.ms", Long, Some("0"), Any, ReadOnly,
        "Maximum lifetime of a SASL session. Clients must re-authenticate within this time (KIP-368). 0 means no \
         limit.").is(Supported),
    broker("delegation.token.expiry.check.interval.ms", Long, Some("3600000"), AtLeast(1), ReadOnly,
        "How often the broker removes expired delegation tokens.").is(Supported),
    broker("delegation.token.expiry.time.ms", Long, Some("86400000"), AtLeast(1), ReadOnly,
        "How long a delegation token stays valid without being renewed.").is(Supported),
    broker("delegation.token.master.key", String, None, Any, ReadOnly,
        "Removed from Kafka.").is(Removed),
    broker("delegation.token.max.lifetime.ms", Long, Some("604800000"), AtLeast(1), ReadOnly,
        "Time from the creation of a delegation token after which it can no longer be renewed.").is(Supported),
    broker("delegation.token.secret.key", Password, None, Any, ReadOnly,
        "The secret that signs delegation tokens. It must be the same on all brokers. If it is not set, delegation \
         tokens are disabled. Changing it invalidates all existing tokens.").is(Supported),
    broker("dynamic.config.allowed.dirs", List, Some(""), Distinct, ReadOnly,
        "The directories whose files can be named in dynamic broker settings, such as `ssl.keystore.location` and \
         `ssl.truststore.location`. Symbolic links are resolved first. If the list is empty, a dynamic setting can \
         only repeat the static path. Do not list a directory that contains logs or other files whose contents \
         clients can influence. Files in the data directory are never allowed.").is(Extension),
    broker("principal.builder.class", Class, Some("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"),
        Any, PerBroker,
        "Java class that determines the principal of a connection.").is(UnsupportedSecurity),
    broker("sasl.client.callback.handler.class", Class, None, Any, ReadOnly,
        "Java class that supplies a SASL client's credentials."),
    broker("sasl.enabled.mechanisms", List, Some("GSSAPI"), Distinct, PerBroker,
        "The SASL mechanisms that clients can use: one or more of `SCRAM-SHA-256`, `SCRAM-SHA-512`, `PLAIN` and \
         `OAUTHBEARER`. Chronik does not support the default, `GSSAPI` (Kerberos), so you must set this if the \
         broker has a SASL listener.").is(Supported),
    broker("sasl.jaas.config", Password, None, Any, PerBroker,
        "The JAAS login modules of a SASL listener. For `PLAIN`, define users as options of Kafka's \
         `PlainLoginModule`, such as `user_alice=\"secret\"`. The `username` and `password` options are the \
         credentials that this node presents to other nodes. Prefer the form with a listener and mechanism prefix, \
         such as `listener.name.sasl_ssl.plain.sasl.jaas.config`.").is(Supported),
    broker("sasl.kerberos.kinit.cmd", String, Some("/usr/bin/kinit"), Any, PerBroker,
        "Path of the Kerberos `kinit` executable."),
    broker("sasl.kerberos.min.time.before.relogin", Long, Some("60000"), Any, PerBroker,
        "Minimum time between two Kerberos login attempts."),
    broker("sasl.kerberos.principal.to.local.rules", List, Some("DEFAULT"), Any, PerBroker,
        "Rules that map Kerberos principals to short usernames."),
    broker("sasl.kerberos.service.name", String, None, Any, PerBroker,
        "The service name in the broker's Kerberos principal."),
    broker("sasl.kerberos.ticket.renew.jitter", Double, Some("0.05"), Any, PerBroker,
        "Random variation of the time at which a Kerberos ticket is renewed, as a fraction."),
    broker("sasl.kerberos.ticket.renew.window.factor", Double, Some("0.8"), Any, PerBroker,
        "The fraction of a Kerberos ticket's lifetime after which it is renewed."),
    broker("sasl.login.callback.handler.class", Class, None, Any, ReadOnly,
        "Java class that handles callbacks during a SASL login."),
    broker("sasl.login.class", Class, None, Any, ReadOnly,
        "Java class that performs SASL logins."),
    broker("sasl.login.connect.timeout.ms", Int, None, Any, ReadOnly,
        "Timeout for connecting to an external identity provider."),
    broker("sasl.login.read.timeout.ms", Int, None, Any, ReadOnly,
        "Timeout for reading a response from an external identity provider."),
    broker("sasl.login.refresh.buffer.seconds", Short, Some("300"), Any, PerBroker,
        "How long before its expiry a login credential must be refreshed."),
    broker("sasl.login.refresh.min.period.seconds", Short, Some("60"), Any, PerBroker,
        "Minimum time between two refreshes of a login credential."),
    broker("sasl.login.refresh.window.factor", Double, Some("0.8"), Any, PerBroker,
        "The fraction of a login credential's lifetime after which it is refreshed."),
    broker("sasl.login.refresh.window.jitter", Double, Some("0.05"), Any, PerBroker,
        "Random variation of the time at which a login credential is refreshed, as a fraction of its lifetime."),
    broker("sasl.login.retry.backoff.max.ms", Long, Some("10000"), Any, ReadOnly,
        "Maximum backoff between login attempts at an external identity provider."),
    broker("sasl.login.retry.backoff.ms", Long, Some("100"), Any, ReadOnly,
        "Initial backoff between login attempts at an external identity provider."),
    broker("sasl.mechanism.controller.protocol", String, Some("GSSAPI"), Any, ReadOnly,
        "The SASL mechanism with which nodes authenticate to each other on the controller listener. If the listener \
         does not enable this mechanism, or if it is `OAUTHBEARER`, nodes use the listener's first `PLAIN` or SCRAM \
         mechanism.").is(Supported),
    broker("sasl.mechanism.inter.broker.protocol", String, Some("GSSAPI"), Any, PerBroker,
        "The SASL mechanism with which nodes authenticate to each other on the inter-broker listener. If the \
         listener does not enable this mechanism, or if it is `OAUTHBEARER`, nodes use the listener's first `PLAIN` \
         or SCRAM mechanism.").is(Supported),
    broker("sasl.oauthbearer.assertion.algorithm", String, Some("RS256"),
        OneOfAnyCase(&["ES256", "RS256"]), ReadOnly,
        "Signature algorithm for the JWT assertions that the broker sends to an OAuth identity provider."),
    broker("sasl.oauthbearer.assertion.claim.aud", String, None, Any, ReadOnly,
        "The audience (`aud`) claim of the broker's JWT assertions."),
    broker("sasl.oauthbearer.assertion.claim.exp.seconds", Int, Some("300"), Between(0, 86_400), ReadOnly,
        "Lifetime of the broker's JWT assertions, which determines their `exp` claim."),
    broker("sasl.oauthbearer.assertion.claim.iss", String, None, Any, ReadOnly,
        "The issuer (`iss`) claim of the broker's JWT assertions."),
    broker("sasl.oauthbearer.assertion.claim.jti.include", Boolean, Some("false"), Any, ReadOnly,
        "Whether the broker's JWT assertions include a unique ID (`jti`) claim."),
    broker("sasl.oauthbearer.assertion.claim.nbf.seconds", Int, Some("60"), Between(0, 3_600), ReadOnly,
        "How far in the past the not-before (`nbf`) claim of the broker's JWT assertions is set."),
    broker("sasl.oauthbearer.assertion.claim.sub", String, None, Any, ReadOnly,
        "The subject (`sub`) claim of the broker's JWT assertions."),
    broker("sasl.oauthbearer.assertion.file", String, None, Any, ReadOnly,
        "File that contains an already signed JWT assertion."),
    broker("sasl.oauthbearer.assertion.private.key.file", String, None, Any, ReadOnly,
        "File that contains the private key for signing JWT assertions."),
    broker("sasl.oauthbearer.assertion.private.key.passphrase", Password, None, Any, ReadOnly,
        "Passphrase of the private key for signing JWT assertions."),
    broker("sasl.oauthbearer.assertion.template.file", String, None, Any, ReadOnly,
        "File that contains a template for JWT assertions."),
    broker("sasl.oauthbearer.client.credentials.client.id", String, None, Any, ReadOnly,
        "Client ID for the OAuth client credentials grant."),
    broker("sasl.oauthbearer.client.credentials.client.secret", Password, None, Any, ReadOnly,
        "Client secret for the OAuth client credentials grant."),
    broker("sasl.oauthbearer.clock.skew.seconds", Int, Some("30"), Any, ReadOnly,
        "The clock difference between the broker and the identity provider that is tolerated when an OAuth token is \
         validated.").is(Supported),
    broker("sasl.oauthbearer.expected.audience", List, Some(""), Distinct, ReadOnly,
        "The accepted audiences of OAuth tokens. A token's `aud` claim must contain at least one of them. If the \
         list is empty, only tokens without an audience are accepted.").is(Supported),
    broker("sasl.oauthbearer.expected.issuer", String, None, Any, ReadOnly,
        "The required issuer (`iss` claim) of OAuth tokens. If this is not set, the issuer is not \
         checked.").is(Supported),
    broker("sasl.oauthbearer.jwks.endpoint.refresh.ms", Long, Some("3600000"), Any, ReadOnly,
        "How often the broker reloads the identity provider's signing keys (JWKS). The broker also reloads them \
         within seconds if a `file:` JWKS changes or if a token refers to an unknown key.").is(Supported),
    broker("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", Long, Some("10000"), Any, ReadOnly,
        "Maximum backoff between attempts to fetch the identity provider's signing keys."),
    broker("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", Long, Some("100"), Any, ReadOnly,
        "Initial backoff between attempts to fetch the identity provider's signing keys."),
    broker("sasl.oauthbearer.jwks.endpoint.url", String, None, Any, ReadOnly,
        "URL of the identity provider's signing keys (JWKS). Required for `OAUTHBEARER`. Use an \
         `https:` or `file:` URL. An `http:` URL is accepted only for a loopback address, unless \
         `allow.insecure.listeners` is true.").is(Supported),
    broker("sasl.oauthbearer.jwt.retriever.class", Class, Some("org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever"),
        Any, ReadOnly,
        "Java class that obtains OAuth tokens."),
    broker("sasl.oauthbearer.jwt.validator.class", Class, Some("org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator"),
        Any, ReadOnly,
        "Java class that validates OAuth tokens.").is(UnsupportedSecurity),
    broker("sasl.oauthbearer.scope", String, None, Any, ReadOnly,
        "Scope to request with the OAuth client credentials grant."),
    broker("sasl.oauthbearer.scope.claim.name", String, Some("scope"), Any, ReadOnly,
        "Name of the OAuth token claim that contains the scope."),
    broker("sasl.oauthbearer.sub.claim.name", String, Some("sub"), Any, ReadOnly,
        "Name of the OAuth token claim that the broker uses as the principal's name.").is(Supported),
    broker("sasl.oauthbearer.token.endpoint.url", String, None, Any, ReadOnly,
        "URL from which OAuth tokens are requested."),
    broker("sasl.server.callback.handler.class", Class, None, Any, ReadOnly,
        "Java class that verifies a SASL client's credentials. Chronik accepts Kafka's built-in handlers for PLAIN, \
         SCRAM and signed OAuth tokens.").is(UnsupportedSecurity),
    broker("sasl.server.max.receive.size", Int, Some("65536"), AtLeast(1), ReadOnly,
        "Maximum size of a request on a SASL connection that has not yet authenticated. Kafka's \
         default is 524288.").is(Supported),
    broker("security.inter.broker.protocol", String, Some("PLAINTEXT"),
        OneOf(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]), ReadOnly,
        "Selects the inter-broker listener by its security protocol. Used only if `inter.broker.listener.name` is \
         not set.").is(Supported),
    broker("security.providers", String, None, Any, ReadOnly,
        "Java classes that register additional security providers."),
    broker("ssl.allow.dn.changes", Boolean, Some("false"), Any, ReadOnly,
        "Whether a dynamically updated certificate can have a different distinguished name."),
    broker("ssl.allow.san.changes", Boolean, Some("false"), Any, ReadOnly,
        "Whether a dynamically updated certificate can have different subject alternative names."),
    broker("ssl.cipher.suites", List, Some(""), Distinct, PerBroker,
        "The enabled TLS cipher suites, by their Java names. An empty list enables all supported suites. Unsupported \
         names are ignored, but at least one name must be supported.").is(Supported),
    broker("ssl.client.auth", String, Some("none"), OneOf(&["required", "requested", "none"]), PerBroker,
        "Whether TLS clients must present a certificate (`required`), can present one (`requested`) \
         or are not asked for one (`none`). On an `SSL` listener, the certificate's subject \
         determines the principal. For a `SASL_SSL` listener, only the prefixed form \
         `listener.name.NAME.ssl.client.auth` applies (KIP-684).").is(Supported),
    broker("ssl.enabled.protocols", List, Some("TLSv1.2,TLSv1.3"), Distinct, PerBroker,
        "The enabled TLS versions: `TLSv1.2`, `TLSv1.3` or both.").is(Supported),
    broker("ssl.endpoint.identification.algorithm", String, Some("https"), Any, PerBroker,
        "Whether a node verifies that another node's certificate matches its host name. `https` enables the check, \
         and an empty value disables it.").is(Supported),
    broker("ssl.engine.factory.class", Class, None, Any, PerBroker,
        "Java class that creates TLS engines.").is(UnsupportedSecurity),
    broker("ssl.key.password", Password, None, Any, PerBroker,
        "Password of the private key, if the key has its own password.").is(Supported),
    broker("ssl.keymanager.algorithm", String, Some("SunX509"), Any, PerBroker,
        "Algorithm of the Java key manager for TLS."),
    broker("ssl.keystore.certificate.chain", Password, None, Any, PerBroker,
        "The broker's certificate chain as PEM text. Use it together with `ssl.keystore.key`.").is(Supported),
    broker("ssl.keystore.key", Password, None, Any, PerBroker,
        "The broker's private key as PEM text. Use it together with `ssl.keystore.certificate.chain`, instead of \
         `ssl.keystore.location`.").is(Supported),
    broker("ssl.keystore.location", String, None, Any, PerBroker,
        "Path of the keystore file (JKS, PKCS12 or PEM) that contains the broker's private key and certificate \
         chain. The broker reloads the file within seconds after it changes.").is(Supported),
    broker("ssl.keystore.password", Password, None, Any, PerBroker,
        "Password of the keystore file.").is(Supported),
    broker("ssl.keystore.type", String, Some("JKS"), Any, PerBroker,
        "Format of the keystore file. You do not need to set this, because Chronik detects the format from the \
         file's contents.").is(Supported),
    broker("ssl.principal.mapping.rules", String, Some("DEFAULT"), Any, ReadOnly,
        "Rules that map the subject of a client certificate to a principal name. Each rule is `DEFAULT`, which uses \
         the whole subject, or `RULE:pattern/replacement/`. Append `L` or `U` to a rule to convert the result to \
         lower or upper case.").is(Supported),
    broker("ssl.protocol", String, Some("TLSv1.3"), Any, PerBroker,
        "The preferred TLS version."),
    broker("ssl.provider", String, None, Any, PerBroker,
        "Java security provider for TLS."),
    broker("ssl.secure.random.implementation", String, None, Any, PerBroker,
        "Java random number generator implementation for TLS."),
    broker("ssl.trustmanager.algorithm", String, Some("PKIX"), Any, PerBroker,
        "Algorithm of the Java trust manager for TLS."),
    broker("ssl.truststore.certificates", Password, None, Any, PerBroker,
        "The trusted certificates as PEM text. Use this instead of `ssl.truststore.location`.").is(Supported),
    broker("ssl.truststore.location", String, None, Any, PerBroker,
        "Path of the truststore file (JKS, PKCS12 or PEM) with the CA certificates that verify clients and other \
         nodes. A PEM file can also contain certificate revocation lists. The broker reloads the file within seconds \
         after it changes.").is(Supported),
    broker("ssl.truststore.password", Password, None, Any, PerBroker,
        "Password of the truststore file.").is(Supported),
    broker("ssl.truststore.type", String, Some("JKS"), Any, PerBroker,
        "Format of the truststore file. You do not need to set this, because Chronik detects the format from the \
         file's contents.").is(Supported),
    broker("super.users", String, Some(""), Any, ReadOnly,
        "Principals that can perform any operation regardless of ACLs, separated by semicolons, such as \
         `User:admin;User:operator`.").is(Supported),
];
