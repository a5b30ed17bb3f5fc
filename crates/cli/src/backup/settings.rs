//! Backs up and restores the cluster state that belongs to no topic: dynamic configs, quotas, ACLs and SCRAM users.
//!
//! A restore only adds what the cluster lacks. It never changes or deletes anything, so it can be repeated, and the
//! administrator of the new cluster keeps the new password. ACLs cannot lock out the restoring user, who is a super
//! user, and the brokers reject ACLs that would lock out the nodes.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use chronik_client::{ClientError, ConfigChange, EntityQuotas, QuotaEntity, Resource, ResourceType, StoredCredential};
use chronik_protocol::error::ErrorCode;
use chronik_security::Principal;
use chronik_security::acl::{self, AccessControlEntry, AclBinding, AclBindingFilter, ResourcePattern};

use super::format::{Acl, ConfigScope, Configs, Credential, Quotas, ResourceConfigs, Settings};
use super::session::{Session, cannot};
use super::{Counts, Part, Warnings, warn_about};
use crate::error::CliError;

/// The DescribeConfigs source of a dynamic config of one broker.
const BROKER_CONFIG_SOURCE: i8 = 2;
const MAX_ACLS_PER_REQUEST: usize = 1000;

/// The credentials of each user. A list is empty if the cluster does not export that user's keys.
pub type Users = BTreeMap<String, Vec<Credential>>;

/// Reads the state for a backup.
pub async fn read(session: &mut Session, warnings: &mut Warnings) -> Result<Settings, CliError> {
    let users = existing_users(session).await?;
    let message =
        "these users are not backed up, because only a Chronik cluster with an authorizer exports credentials";
    warn_about(warnings, message, users.iter().filter(|(_, credentials)| credentials.is_empty()).map(|(user, _)| user));
    let tokens =
        session.call("list the delegation tokens", async |client| client.delegation_token_count().await).await?;
    if tokens > 0 {
        warnings.push(format!("delegation tokens are not backed up; the cluster has {tokens}"));
    }
    Ok(Settings {
        configs: read_configs(session, warnings).await?,
        quotas: existing_quotas(session).await?,
        acls: existing_acls(session).await?.unwrap_or_default().iter().map(encode_acl).collect(),
        credentials: users.into_values().flatten().collect(),
    })
}

async fn read_configs(session: &mut Session, warnings: &mut Warnings) -> Result<Vec<ResourceConfigs>, CliError> {
    let mut configs = Vec::new();
    for scope in [ConfigScope::Cluster, ConfigScope::Group, ConfigScope::ClientMetrics] {
        let (kind, source) = resource_type_and_source(scope);
        let names = match scope {
            ConfigScope::Cluster => vec![String::new()],
            _ => session.call("list the configs", async |client| client.config_resources(kind).await).await?,
        };
        for name in names {
            let values = existing_configs(session, &Resource { kind, name: name.clone() }, source).await?;
            configs.extend((!values.is_empty()).then_some(ResourceConfigs { scope, name, values }));
        }
    }
    for id in session.topology().await?.brokers {
        let resource = Resource { kind: ResourceType::Broker, name: id.to_string() };
        // One attempt is enough, because a broker that has just failed must not delay the backup.
        match session.client.describe_configs(&resource, None).await {
            Ok(entries) => {
                let keys = entries.iter().filter(|entry| entry.source == BROKER_CONFIG_SOURCE).map(|entry| &entry.name);
                warn_about(warnings, &format!("these configs of broker {id} are not backed up"), keys);
            }
            Err(e) => warnings.push(format!("cannot check for configs of broker {id}, which are not backed up: {e}")),
        }
    }
    Ok(configs)
}

/// Returns the resource type of a scope, and the DescribeConfigs source of the configs that are set in it.
fn resource_type_and_source(scope: ConfigScope) -> (ResourceType, i8) {
    match scope {
        ConfigScope::Cluster => (ResourceType::Broker, 3),
        ConfigScope::ClientMetrics => (ResourceType::ClientMetrics, 7),
        ConfigScope::Group => (ResourceType::Group, 8),
    }
}

async fn existing_configs(session: &mut Session, resource: &Resource, source: i8) -> Result<Configs, CliError> {
    let entries =
        session.call("read the configs", async |client| client.describe_configs(resource, None).await).await?;
    let entries = entries.into_iter().filter(|entry| entry.source == source);
    Ok(entries.filter_map(|entry| Some((entry.name, entry.value?))).collect())
}

async fn existing_quotas(session: &mut Session) -> Result<Vec<Quotas>, CliError> {
    let all = session.call("read the quotas", async |client| client.describe_quotas(&QuotaEntity::new()).await).await?;
    let to_text = |EntityQuotas { entity, quotas }| Quotas {
        entity,
        values: quotas.into_iter().map(|(key, value)| (key, value.to_string())).collect(),
    };
    Ok(all.into_iter().map(to_text).collect())
}

/// Returns the ACLs, or `None` if the cluster has no authorizer.
async fn existing_acls(session: &mut Session) -> Result<Option<BTreeSet<AclBinding>>, CliError> {
    match session.retry(async |session| session.client.describe_acls(&AclBindingFilter::ANY).await).await {
        Ok(acls) => Ok(Some(acls.into_iter().collect())),
        Err(e) if e.code() == Some(ErrorCode::SecurityDisabled) => Ok(None),
        Err(e) => Err(cannot("read the ACLs", &e)),
    }
}

/// Warns if a restore would drop the ACLs of `settings`, because the cluster has no authorizer.
pub async fn check_authorizer(
    session: &mut Session,
    settings: &Settings,
    warnings: &mut Warnings,
) -> Result<(), CliError> {
    if !settings.acls.is_empty() && existing_acls(session).await?.is_none() {
        warnings.push("the ACLs are not restored, because the cluster has no authorizer".into());
    }
    Ok(())
}

/// Returns the users of the cluster. If the cluster has an authorizer, this fails unless the client is a super user.
pub async fn existing_users(session: &mut Session) -> Result<Users, CliError> {
    let export = async |session: &mut Session| {
        let mut users = Users::new();
        match session.client.export_credentials().await {
            Ok(exported) => {
                for StoredCredential { user, mechanism, iterations, salt, keys } in exported {
                    let salt = BASE64.encode(salt);
                    let keys = BASE64.encode(keys);
                    let credential = Credential { user: user.clone(), mechanism, iterations, salt, keys };
                    users.entry(user).or_default().extend(Some(credential).filter(|c| !c.keys.is_empty()));
                }
            }
            Err(e) if e.code() == Some(ErrorCode::SecurityDisabled) => {
                users
                    .extend(session.client.describe_users(None).await?.into_iter().map(|user| (user.name, Vec::new())));
            }
            Err(e) => return Err(e),
        }
        Ok::<_, ClientError>(users)
    };
    session.retry(export).await.map_err(|e| cannot("read the users", &e))
}

/// The writer of the state in a restore.
pub struct Writer<'a> {
    pub session: &'a mut Session,
    pub counts: &'a mut Counts,
    pub warnings: &'a mut Warnings,
}

impl Writer<'_> {
    /// Adds the parts of `settings` that are not skipped. The ACLs precede the users, so that no restored user is ever
    /// without its DENY ACLs.
    pub async fn write(&mut self, settings: &Settings, existing_users: &Users, skip: &[Part]) -> Result<(), CliError> {
        for part in [Part::Configs, Part::Acls, Part::Users, Part::Quotas].into_iter().filter(|p| !skip.contains(p)) {
            let (flag, written) = match part {
                Part::Acls => ("acls", self.write_acls(&settings.acls).await),
                Part::Users => ("users", self.write_users(&settings.credentials, existing_users).await),
                Part::Quotas => ("quotas", self.write_quotas(&settings.quotas).await),
                _ => ("configs", self.write_configs(&settings.configs).await),
            };
            written
                .map_err(|e| CliError::Failed(format!("{e}; fix the cause or add --skip {flag}, and restore again")))?;
        }
        Ok(())
    }

    /// Returns the entries of `saved` whose keys `existing` lacks, and warns about those that have another value.
    fn missing(&mut self, saved: &Configs, existing: &Configs, owner: &str) -> Vec<(String, String)> {
        let differing = saved.iter().filter(|(key, value)| existing.get(*key).is_some_and(|other| other != *value));
        let message = format!("{owner} keeps its own values instead of these");
        warn_about(self.warnings, &message, differing.map(|(key, value)| format!("{key}={value}")));
        saved.clone().into_iter().filter(|(key, _)| !existing.contains_key(key)).collect()
    }

    async fn write_configs(&mut self, configs: &[ResourceConfigs]) -> Result<(), CliError> {
        for ResourceConfigs { scope, name, values } in configs {
            let (kind, source) = resource_type_and_source(*scope);
            let owner = match scope {
                ConfigScope::Cluster => "the cluster".to_owned(),
                ConfigScope::Group => format!("group {name}"),
                ConfigScope::ClientMetrics => format!("client metrics subscription {name}"),
            };
            let resource = Resource { kind, name: name.clone() };
            let existing = existing_configs(self.session, &resource, source).await?;
            let missing = self.missing(values, &existing, &owner).into_iter();
            let changes: Vec<_> = missing.map(|(key, value)| ConfigChange::Set(key, value)).collect();
            if !changes.is_empty() {
                let action = format!("restore the configs of {owner}");
                self.session
                    .call(&action, async |client| client.alter_configs(&resource, &changes, false).await)
                    .await?;
                self.counts.configs += changes.len();
            }
        }
        Ok(())
    }

    async fn write_quotas(&mut self, quotas: &[Quotas]) -> Result<(), CliError> {
        let existing: BTreeMap<_, _> =
            existing_quotas(self.session).await?.into_iter().map(|q| (q.entity, q.values)).collect();
        for Quotas { entity, values } in quotas {
            let parts = entity.iter().map(|(kind, name)| format!("{kind} {}", name.as_deref().unwrap_or("<default>")));
            let owner = parts.collect::<Vec<_>>().join(" with ");
            let missing = self.missing(values, existing.get(entity).unwrap_or(&Configs::new()), &owner).into_iter();
            let changes = missing.map(|(key, value)| Some((key, Some(value.parse::<f64>().ok()?))));
            let changes = changes.collect::<Option<Vec<_>>>().ok_or_else(|| invalid("quota"))?;
            if !changes.is_empty() {
                let action = format!("restore the quotas of {owner}");
                self.session.call(&action, async |client| client.alter_quotas(entity, &changes, false).await).await?;
                self.counts.quotas += changes.len();
            }
        }
        Ok(())
    }

    async fn write_acls(&mut self, acls: &[Acl]) -> Result<(), CliError> {
        let mut acls = acls.iter().map(decode_acl).collect::<Option<Vec<_>>>().ok_or_else(|| invalid("ACL"))?;
        // `check_authorizer` has reported the loss of the ACLs.
        let Some(existing) = existing_acls(self.session).await? else { return Ok(()) };
        acls.retain(|acl| !existing.contains(acl));
        // The brokers check each request for a lockout of the nodes, so the ACLs on the cluster must arrive together.
        // Of the others, a DENY must not arrive after an ALLOW that it restricts.
        acls.sort_by_key(|acl| (acl.pattern.resource_type != acl::ResourceType::Cluster, acl.entry.permission));
        for chunk in acls.chunks(MAX_ACLS_PER_REQUEST) {
            self.session
                .call("restore the ACLs", async |client| {
                    Ok(client.create_acls(chunk).await?.into_iter().collect::<Result<(), _>>()?)
                })
                .await?;
            self.counts.acls += chunk.len();
        }
        Ok(())
    }

    async fn write_users(&mut self, credentials: &[Credential], existing: &Users) -> Result<(), CliError> {
        // The restoring user may come from a broker's configuration, and then is not among the existing users.
        let own_name = self.session.client.options().sasl.as_ref().map(|sasl| sasl.user.clone());
        let mut kept = Vec::new();
        for saved in credentials.chunk_by(|a, b| a.user == b.user) {
            let user = &saved[0].user;
            if existing.contains_key(user) || own_name.as_ref() == Some(user) {
                kept.extend(existing.get(user).is_none_or(|current| current != saved).then_some(user));
                continue;
            }
            let decoded = saved.iter().map(decode_credential).collect::<Option<Vec<_>>>();
            let decoded = decoded.ok_or_else(|| invalid("credential"))?;
            match self.session.retry(async |session| session.client.import_credentials(&decoded).await).await {
                Ok(()) => self.counts.users += 1,
                // The brokers protect the credential with which they authenticate to each other.
                Err(e) if e.code() == Some(ErrorCode::UnacceptableCredential) => {
                    self.warnings.push(format!("user {user} is not restored: {e}"));
                }
                Err(e) => return Err(cannot(&format!("restore user {user}"), &e)),
            }
        }
        warn_about(self.warnings, "these users already exist, and keep their current passwords", kept);
        Ok(())
    }
}

fn invalid(item: &str) -> CliError {
    CliError::Failed(format!("the manifest has an invalid {item}"))
}

fn encode_acl(AclBinding { pattern, entry }: &AclBinding) -> Acl {
    Acl {
        resource_type: pattern.resource_type.name().to_owned(),
        pattern_type: pattern.pattern_type.name().to_owned(),
        name: pattern.name.clone(),
        principal: entry.principal.to_string(),
        host: entry.host.clone(),
        operation: entry.operation.name().to_owned(),
        permission: entry.permission.name().to_owned(),
    }
}

fn decode_acl(saved: &Acl) -> Option<AclBinding> {
    let (kind, name) = saved.principal.split_once(':')?;
    let pattern = ResourcePattern {
        resource_type: acl::ResourceType::from_name(&saved.resource_type)?,
        pattern_type: acl::PatternType::from_name(&saved.pattern_type)?,
        name: saved.name.clone(),
    };
    let entry = AccessControlEntry {
        principal: Principal { kind: kind.to_owned(), name: name.to_owned() },
        host: saved.host.clone(),
        operation: acl::Operation::from_name(&saved.operation)?,
        permission: acl::PermissionType::from_name(&saved.permission)?,
    };
    Some(AclBinding { pattern, entry })
}

fn decode_credential(saved: &Credential) -> Option<StoredCredential> {
    let salt = BASE64.decode(&saved.salt).ok()?.into();
    let keys = BASE64.decode(&saved.keys).ok()?.into();
    Some(StoredCredential {
        user: saved.user.clone(),
        mechanism: saved.mechanism,
        iterations: saved.iterations,
        salt,
        keys,
    })
}
