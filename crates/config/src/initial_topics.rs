//! Parses the list of topics to create at startup (`KAFKA_CREATE_TOPICS`). As in community Kafka container images, the
//! list is comma-separated and each entry is `name[:partitions[:replicas[:cleanup.policy]]]`.

use std::collections::BTreeSet;

/// A topic to create at startup. A field that is `None` takes the broker's default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialTopic {
    /// Name of the topic.
    pub name: String,
    /// Number of partitions, at least 1.
    pub partitions: Option<i32>,
    /// Replication factor, at least 1.
    pub replicas: Option<i16>,
    /// The topic's `cleanup.policy`: `compact` or `delete`.
    pub cleanup_policy: Option<String>,
}

/// Parses a list of topics separated by commas or newlines.
///
/// # Errors
///
/// Returns a message that names the first malformed entry or duplicate topic.
pub fn parse_initial_topics(text: &str) -> Result<Vec<InitialTopic>, String> {
    let entries = text.split([',', '\n']).map(str::trim).filter(|entry| !entry.is_empty());
    let topics: Vec<InitialTopic> = entries.map(parse).collect::<Result<_, _>>()?;
    let mut names = BTreeSet::new();
    match topics.iter().find(|topic| !names.insert(topic.name.as_str())) {
        Some(duplicate) => Err(format!("topic '{}' is listed more than once", duplicate.name)),
        None => Ok(topics),
    }
}

fn parse(entry: &str) -> Result<InitialTopic, String> {
    let invalid = |reason: &str| format!("'{entry}': {reason}; expected name:partitions:replicas:cleanup.policy");
    let mut parts = entry.split(':').map(str::trim);
    let name = parts.next().unwrap_or_default();
    if name.is_empty() {
        return Err(invalid("the topic name is empty"));
    }
    let partitions = parse_positive(parts.next()).map_err(|()| invalid("the number of partitions must be above 0"))?;
    let replicas = parse_positive(parts.next()).map_err(|()| invalid("the number of replicas must be above 0"))?;
    let cleanup_policy = match parts.next() {
        None | Some("") => None,
        Some(policy @ ("compact" | "delete")) => Some(policy.to_owned()),
        Some(_) => return Err(invalid("the cleanup policy must be compact or delete")),
    };
    if parts.next().is_some() {
        return Err(invalid("too many colon-separated fields"));
    }
    let replicas =
        replicas.map(i16::try_from).transpose().map_err(|_| invalid("the number of replicas must not exceed 32767"))?;
    Ok(InitialTopic { name: name.to_owned(), partitions, replicas, cleanup_policy })
}

fn parse_positive(part: Option<&str>) -> Result<Option<i32>, ()> {
    match part {
        None | Some("") => Ok(None),
        Some(text) => text.parse().ok().filter(|count| *count > 0).map(Some).ok_or(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn optional_fields_can_be_omitted() {
        let topics = parse_initial_topics("a:3:1, b:1:1:compact,c,\n d::2").expect("the topic list should parse");
        let topic = |name: &str, partitions, replicas, policy: Option<&str>| InitialTopic {
            name: name.into(),
            partitions,
            replicas,
            cleanup_policy: policy.map(str::to_owned),
        };
        let expected = [
            topic("a", Some(3), Some(1), None),
            topic("b", Some(1), Some(1), Some("compact")),
            topic("c", None, None, None),
            topic("d", None, Some(2), None),
        ];
        assert_eq!(topics, expected);
        assert_eq!(parse_initial_topics(" , "), Ok(Vec::new()));
    }

    #[test]
    fn invalid_entry_is_named_in_error() {
        for bad in ["a:0", "a:x", "a:1:-1", "a:1:99999", "a:1:1:tidy", "a:1:1:compact:x", ":1", "a,b,a"] {
            let error = parse_initial_topics(bad).expect_err(bad);
            assert!(error.starts_with('\'') || error.contains("more than once"), "{error}");
        }
    }
}
