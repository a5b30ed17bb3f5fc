//! Resolves which quota applies to a client or IP address, using Kafka's precedence rules.

use chronik_metadata::image::{QuotaEntity, Quotas};

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

/// The quota that applies to a client, and whether usage is tracked per user, per client ID, or per pair of both.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ResolvedQuota {
    pub(crate) quota: f64,
    pub(crate) by_user: bool,
    pub(crate) by_client: bool,
}

/// One component of a quota entity: `None` if absent, `Some(None)` for the default entity, or `Some(Some(name))`.
type EntityPart<'a> = Option<Option<&'a str>>;

/// Returns the most specific quota named `key` for a user and client ID, or `None` if there is none. User quotas take
/// precedence over client ID quotas. For each of the two, a named entity comes first, then the default entity, then an
/// entity without that component.
pub(crate) fn client_quota(quotas: &Quotas, key: &str, user: &str, client_id: &str) -> Option<ResolvedQuota> {
    let named_user: EntityPart<'_> = Some(Some(user));
    let named_client: EntityPart<'_> = Some(Some(client_id));
    let default_user = Some(None);
    let default_client = Some(None);
    let order = [
        (named_user, named_client),
        (named_user, default_client),
        (named_user, None),
        (default_user, named_client),
        (default_user, default_client),
        (default_user, None),
        (None, named_client),
        (None, default_client),
    ];
    order.into_iter().find_map(|(user, client)| {
        let quota = *quotas.get(&entity(&[(USER, user), (CLIENT_ID, client)]))?.get(key)?;
        Some(ResolvedQuota { quota, by_user: user.is_some(), by_client: client.is_some() })
    })
}

/// Returns the quota named `key` for an IP address, falling back to the default IP entity.
pub(crate) fn ip_quota(quotas: &Quotas, key: &str, address: &str) -> Option<f64> {
    [Some(address), None].into_iter().find_map(|ip| quotas.get(&entity(&[(IP, Some(ip))]))?.get(key).copied())
}

fn entity(parts: &[(&str, EntityPart<'_>)]) -> QuotaEntity {
    let part = |(kind, name): &(&str, EntityPart<'_>)| Some(((*kind).to_owned(), (*name)?.map(str::to_owned)));
    parts.iter().filter_map(part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_specific_quota_applies() {
        let (u, c) = (Some(Some("u")), Some(Some("c")));
        let order = [
            (u, c),
            (u, Some(None)),
            (u, None),
            (Some(None), c),
            (Some(None), Some(None)),
            (Some(None), None),
            (None, c),
            (None, Some(None)),
        ];
        let mut quotas = Quotas::new();
        for (i, (user, client)) in order.into_iter().enumerate().rev() {
            let values = [("k".to_owned(), i as f64 + 1.0)].into();
            quotas.insert(entity(&[(USER, user), (CLIENT_ID, client)]), values);
            let resolved = client_quota(&quotas, "k", "u", "c").expect("a quota should apply");
            assert_eq!(resolved.quota, i as f64 + 1.0);
            assert_eq!((resolved.by_user, resolved.by_client), (user.is_some(), client.is_some()));
        }
        assert_eq!(client_quota(&quotas, "k", "x", "y").map(|resolved| resolved.quota), Some(5.0));
        assert_eq!(client_quota(&quotas, "other", "u", "c"), None);
    }

    #[test]
    fn ip_quota_falls_back_to_the_default() {
        let mut quotas = Quotas::new();
        assert_eq!(ip_quota(&quotas, "k", "10.0.0.1"), None);
        quotas.insert(entity(&[(IP, Some(None))]), [("k".to_owned(), 7.0)].into());
        quotas.insert(entity(&[(IP, Some(Some("10.0.0.1")))]), [("k".to_owned(), 9.0)].into());
        assert_eq!(ip_quota(&quotas, "k", "10.0.0.1"), Some(9.0));
        assert_eq!(ip_quota(&quotas, "k", "10.0.0.2"), Some(7.0));
    }
}
