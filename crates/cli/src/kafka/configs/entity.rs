//! Parses the entity flags of `kafka-configs`, which select either one config resource or a quota entity (user, client
//! ID or IP address).

use chronik_client::{QuotaEntity, ResourceType};
use clap::{ArgAction, ArgMatches, Args as ClapArgs, FromArgMatches};

use crate::error::CliError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntityType {
    Resource(ResourceType),
    /// A quota entity type, by its protocol name: `user`, `client-id` or `ip`.
    Quota(&'static str),
}

fn parse_entity_type(text: &str) -> Result<EntityType, String> {
    Ok(match text {
        "topics" => EntityType::Resource(ResourceType::Topic),
        "brokers" => EntityType::Resource(ResourceType::Broker),
        "broker-loggers" => EntityType::Resource(ResourceType::BrokerLogger),
        "groups" => EntityType::Resource(ResourceType::Group),
        "client-metrics" => EntityType::Resource(ResourceType::ClientMetrics),
        "users" => EntityType::Quota("user"),
        "clients" => EntityType::Quota("client-id"),
        "ips" => EntityType::Quota("ip"),
        other => {
            return Err(format!(
                "unknown entity type {other}: expected topics, brokers, broker-loggers, groups, client-metrics, users, \
             clients or ips"
            ));
        }
    })
}

/// The entity selected by the flags.
#[derive(Debug, PartialEq, Eq)]
pub enum Entity {
    /// A config resource. A name of `None` selects every resource of the type, and an empty broker name selects the
    /// cluster-wide defaults.
    Resource(ResourceType, Option<String>),
    Quotas(QuotaSelector),
}

/// A selection of quota entities.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct QuotaSelector {
    pub entity: QuotaEntity,
    /// The entity types that were given without a name. Every entity of these types matches.
    pub wildcard_types: Vec<&'static str>,
}

#[derive(Debug, ClapArgs)]
pub struct EntityArgs {
    /// Select an entity type: topics, brokers, broker-loggers, groups, client-metrics, users, clients or ips
    #[arg(long, value_parser = parse_entity_type)]
    entity_type: Vec<EntityType>,
    #[command(flatten)]
    names: EntityNames,
    /// Select a topic
    #[arg(long)]
    topic: Option<String>,
    /// Select a broker by ID
    #[arg(long)]
    broker: Option<String>,
    /// Select the cluster-wide defaults for all brokers
    #[arg(long)]
    broker_defaults: bool,
    /// Select the log levels of a broker by ID
    #[arg(long)]
    broker_logger: Option<String>,
    /// Select a consumer group
    #[arg(long)]
    group: Option<String>,
    /// Select a client metrics subscription
    #[arg(long)]
    client_metrics: Option<String>,
    /// Select a user
    #[arg(long)]
    user: Option<String>,
    /// Select the defaults for all users
    #[arg(long)]
    user_defaults: bool,
    /// Select a client ID
    #[arg(long)]
    client: Option<String>,
    /// Select the defaults for all client IDs
    #[arg(long)]
    client_defaults: bool,
    /// Select an IP address
    #[arg(long)]
    ip: Option<String>,
    /// Select the defaults for all IP addresses
    #[arg(long)]
    ip_defaults: bool,
}

/// The `--entity-name` (`Some`) and `--entity-default` (`None`) arguments in command-line order. They pair with the
/// `--entity-type` arguments by position.
#[derive(Debug)]
struct EntityNames(Vec<Option<String>>);

const NAME: &str = "entity_name";
const DEFAULT: &str = "entity_default";

impl FromArgMatches for EntityNames {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let indices = |id| matches.indices_of(id).into_iter().flatten();
        let names = matches.get_many::<String>(NAME).into_iter().flatten().cloned().map(Some);
        let defaults = matches.get_many::<bool>(DEFAULT).into_iter().flatten().filter(|is_set| **is_set).map(|_| None);
        let mut all: Vec<_> = indices(NAME).zip(names).chain(indices(DEFAULT).zip(defaults)).collect();
        all.sort();
        Ok(EntityNames(all.into_iter().map(|(_, name)| name).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl ClapArgs for EntityNames {
    fn augment_args(command: clap::Command) -> clap::Command {
        let name = clap::Arg::new(NAME).long("entity-name").action(ArgAction::Append);
        // The flag can be repeated, once for each entity type.
        let default = clap::Arg::new(DEFAULT)
            .long("entity-default")
            .action(ArgAction::Append)
            .num_args(0)
            .value_parser(clap::value_parser!(bool))
            .default_missing_value("true");
        command.arg(name).arg(default)
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl EntityArgs {
    pub fn entity(&self) -> Result<Entity, CliError> {
        let mut all = self.shorthand_entities();
        if self.names.0.len() > self.entity_type.len() {
            return Err(CliError::Failed(
                "Each --entity-name or --entity-default requires a matching --entity-type".into(),
            ));
        }
        let mut names = self.names.0.iter().cloned();
        all.extend(self.entity_type.iter().map(|kind| (*kind, names.next())));
        match all.as_slice() {
            [] => Err(CliError::Failed("At least one entity type must be specified".into())),
            [(EntityType::Resource(kind), name)] => resource_entity(*kind, name.as_ref()),
            [(EntityType::Quota(_), _), ..] => quota_entity(&all),
            _ => Err(CliError::Failed("Only one entity may be specified".into())),
        }
    }

    /// Returns the entities selected by shorthand flags, such as `--topic` or `--user-defaults`.
    fn shorthand_entities(&self) -> Vec<(EntityType, Option<Option<String>>)> {
        use EntityType::{Quota, Resource};
        let named = [
            (Resource(ResourceType::Topic), &self.topic),
            (Resource(ResourceType::Broker), &self.broker),
            (Resource(ResourceType::BrokerLogger), &self.broker_logger),
            (Resource(ResourceType::Group), &self.group),
            (Resource(ResourceType::ClientMetrics), &self.client_metrics),
            (Quota("user"), &self.user),
            (Quota("client-id"), &self.client),
            (Quota("ip"), &self.ip),
        ];
        let defaults = [
            (Resource(ResourceType::Broker), self.broker_defaults),
            (Quota("user"), self.user_defaults),
            (Quota("client-id"), self.client_defaults),
            (Quota("ip"), self.ip_defaults),
        ];
        let named = named.into_iter().filter_map(|(kind, name)| Some((kind, Some(Some(name.clone()?)))));
        named.chain(defaults.into_iter().filter(|(_, is_set)| *is_set).map(|(kind, _)| (kind, Some(None)))).collect()
    }
}

fn resource_entity(kind: ResourceType, name: Option<&Option<String>>) -> Result<Entity, CliError> {
    let name = match name {
        Some(None) if kind == ResourceType::Broker => Some(String::new()),
        Some(None) => {
            return Err(CliError::Failed("--entity-default is valid only for brokers, users, clients and ips".into()));
        }
        Some(Some(name)) => Some(name.clone()),
        None => None,
    };
    let by_id = matches!(kind, ResourceType::Broker | ResourceType::BrokerLogger);
    match name.as_ref().filter(|name| by_id && !name.is_empty() && name.parse::<i32>().is_err()) {
        Some(name) => Err(CliError::Failed(format!(
            "The entity name for brokers must be a valid integer broker id, found: {name}"
        ))),
        None => Ok(Entity::Resource(kind, name)),
    }
}

fn quota_entity(all: &[(EntityType, Option<Option<String>>)]) -> Result<Entity, CliError> {
    let mut selector = QuotaSelector::default();
    for (kind, name) in all {
        let EntityType::Quota(kind) = *kind else {
            return Err(CliError::Failed("Only users and clients may be specified together".into()));
        };
        if selector.entity.contains_key(kind) || selector.wildcard_types.contains(&kind) {
            return Err(CliError::Failed(format!("Duplicate entity type: {kind}")));
        }
        match name {
            Some(name) => drop(selector.entity.insert(kind.to_owned(), name.clone())),
            None => selector.wildcard_types.push(kind),
        }
    }
    let has = |kind: &str| selector.entity.contains_key(kind) || selector.wildcard_types.contains(&kind);
    if has("ip") && all.len() > 1 {
        return Err(CliError::Failed("Only users and clients may be specified together".into()));
    }
    Ok(Entity::Quotas(selector))
}

#[cfg(test)]
mod tests {
    use super::super::super::parse;
    use super::super::Args;
    use super::*;

    fn parse_entity(flags: &str) -> Option<Entity> {
        let line = format!("kafka-configs.sh --bootstrap-server a:1 --describe {flags}");
        let args = parse::<Args>(&line.split_whitespace().map(Into::into).collect::<Vec<_>>()).ok()?;
        args.entity.entity().ok()
    }

    fn resource(kind: ResourceType, name: Option<&str>) -> Option<Entity> {
        Some(Entity::Resource(kind, name.map(str::to_owned)))
    }

    fn quotas(entity: &[(&str, Option<&str>)], wildcard_types: &[&'static str]) -> Option<Entity> {
        let entity = entity.iter().map(|(kind, name)| ((*kind).to_owned(), name.map(str::to_owned))).collect();
        Some(Entity::Quotas(QuotaSelector { entity, wildcard_types: wildcard_types.to_vec() }))
    }

    #[test]
    fn resource_is_selected_by_shorthand_or_entity_flags() {
        use ResourceType::{Broker, BrokerLogger, ClientMetrics, Topic};
        assert_eq!(parse_entity("--topic t"), resource(Topic, Some("t")));
        assert_eq!(parse_entity("--entity-type topics --entity-name t"), resource(Topic, Some("t")));
        assert_eq!(parse_entity("--entity-type brokers --entity-default"), resource(Broker, Some("")));
        assert_eq!(parse_entity("--broker-defaults"), resource(Broker, Some("")));
        assert_eq!(parse_entity("--entity-type brokers"), resource(Broker, None));
        assert_eq!(parse_entity("--broker-logger 1"), resource(BrokerLogger, Some("1")));
        assert_eq!(parse_entity("--entity-type client-metrics --entity-name m"), resource(ClientMetrics, Some("m")));
    }

    #[test]
    fn names_and_defaults_pair_with_entity_types_in_order() {
        let both = "--entity-type users --entity-name u --entity-type clients --entity-default";
        assert_eq!(parse_entity(both), quotas(&[("user", Some("u")), ("client-id", None)], &[]));
        let both = "--entity-type users --entity-default --entity-type clients --entity-name c";
        assert_eq!(parse_entity(both), quotas(&[("user", None), ("client-id", Some("c"))], &[]));
        let both = "--entity-type users --entity-default --entity-type clients --entity-default";
        assert_eq!(parse_entity(both), quotas(&[("user", None), ("client-id", None)], &[]));
        assert_eq!(
            parse_entity("--user u --client-defaults"),
            quotas(&[("user", Some("u")), ("client-id", None)], &[])
        );
        assert_eq!(parse_entity("--user u --entity-type clients"), quotas(&[("user", Some("u"))], &["client-id"]));
        assert_eq!(parse_entity("--entity-type ips"), quotas(&[], &["ip"]));
    }

    #[test]
    fn invalid_entity_flags_are_rejected() {
        for bad in [
            "",
            "--topic t --group g",
            "--broker x",
            "--broker-logger x",
            "--entity-type connectors",
            "--entity-type topics --entity-default",
            "--entity-type topics --entity-name a --entity-name b",
            "--user u --topic t",
            "--topic t --user u",
            "--user u --entity-type users",
            "--ip 1.2.3.4 --user u",
        ] {
            assert_eq!(parse_entity(bad), None, "{bad}");
        }
    }
}
