//! The `kafka-delete-records` tool, which deletes the records below given offsets.

use std::path::PathBuf;

use clap::Args as ClapArgs;
use serde_json::Value;

use super::{ConnectionArgs, errors};
use crate::error::CliError;
use crate::input::read_text;
use crate::report::{check_failures, print_line};

#[derive(Debug, ClapArgs)]
pub struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Read the partitions and offsets from this JSON file, in the format {"partitions": [{"topic": "foo", "partition":
    /// 1, "offset": 1}], "version": 1}
    #[arg(long, value_name = "FILE", required = true)]
    offset_json_file: PathBuf,
}

pub async fn run(args: Args) -> Result<(), CliError> {
    let offsets = parse_offsets(&read_text(&args.offset_json_file)?)?;
    let mut client = args.connection.client()?;
    print_line("Executing records delete operation")?;
    let results = client.delete_records(&offsets).await?;
    print_line("Records delete operation completed:")?;
    let mut failed = 0;
    for (topic, partition, result) in results {
        match result {
            Ok(low_watermark) => {
                print_line(&format!("partition: {topic}-{partition}\tlow_watermark: {low_watermark}"))?
            }
            Err(e) => {
                failed += 1;
                print_line(&format!("partition: {topic}-{partition}\terror: {}", errors::exception(&e)))?;
            }
        }
    }
    check_failures(failed)
}

fn parse_offsets(text: &str) -> Result<Vec<(String, i32, i64)>, CliError> {
    let invalid = |reason: &str| CliError::Failed(format!("Invalid offset JSON file: {reason}"));
    let json: Value = serde_json::from_str(text).map_err(|e| invalid(&e.to_string()))?;
    if json.get("version").is_some_and(|version| *version != 1) {
        return Err(invalid("the version must be 1"));
    }
    let partitions =
        json.get("partitions").and_then(Value::as_array).ok_or_else(|| invalid("the partitions array is missing"))?;
    let mut offsets: Vec<(String, i32, i64)> = Vec::new();
    for entry in partitions {
        let topic = entry.get("topic").and_then(Value::as_str);
        let partition = entry.get("partition").and_then(Value::as_i64).and_then(|p| i32::try_from(p).ok());
        let offset = entry.get("offset").and_then(Value::as_i64);
        let (Some(topic), Some(partition), Some(offset)) = (topic, partition, offset) else {
            return Err(invalid(&format!("entry {entry} must have a topic, a partition and an offset")));
        };
        if offsets.iter().any(|(t, p, _)| t == topic && *p == partition) {
            return Err(invalid(&format!("partition {topic}-{partition} is listed more than once")));
        }
        offsets.push((topic.to_owned(), partition, offset));
    }
    Ok(offsets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_file_is_validated() {
        let good = r#"{"partitions":[{"topic":"a","partition":1,"offset":-1}],"version":1}"#;
        assert_eq!(parse_offsets(good).ok(), Some(vec![("a".to_owned(), 1, -1)]));
        for bad in [
            "",
            "{}",
            r#"{"partitions":[{"topic":"a","partition":1}]}"#,
            r#"{"partitions":[],"version":2}"#,
            r#"{"partitions":[{"topic":"a","partition":1,"offset":1},{"topic":"a","partition":1,"offset":2}]}"#,
        ] {
            assert!(parse_offsets(bad).is_err(), "{bad}");
        }
    }
}
