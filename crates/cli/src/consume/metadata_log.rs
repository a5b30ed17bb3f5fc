//! Decodes the records of the topic `__meta`, whose values are entries of the metadata log.

use std::io::{self, Write};

use chronik_client::FetchedRecord;
use chronik_metadata::{Record, entry};
use serde_json::{Value, json};

use crate::report::format_cell;
use crate::timestamp;

/// Returns one JSON object for each metadata record in an entry, without the secrets of credentials. An entry that is
/// empty or cannot be decoded has one object, whose `type` is null.
pub fn decode(fetched: &FetchedRecord) -> Vec<Value> {
    let object = |record: Option<&Record>, error: Option<String>| {
        json!({
            "offset": fetched.offset, "epoch": fetched.leader_epoch, "ts": fetched.timestamp,
            "type": record.map(Record::name), "record": record, "error": error,
        })
    };
    match entry::decode(fetched.value.as_deref().unwrap_or_default()) {
        Ok(records) if records.is_empty() => vec![object(None, None)],
        Ok(records) => records.iter().map(|record| object(Some(record), None)).collect(),
        Err(e) => vec![object(None, Some(e.to_string()))],
    }
}

/// Writes one line for each metadata record in an entry: its offset, time, type and fields.
pub fn write_text(out: &mut dyn Write, fetched: &FetchedRecord) -> io::Result<()> {
    let time = timestamp::format_utc(fetched.timestamp);
    for object in decode(fetched) {
        let contents = match (&object["type"], &object["error"]) {
            (Value::Null, Value::Null) => "no records".to_owned(),
            (Value::Null, error) => format_cell(error),
            (kind, _) => format!("{}  {}", format_cell(kind), object["record"]),
        };
        writeln!(out, "{:>8}  {time}  {contents}", fetched.offset)?;
    }
    Ok(())
}
