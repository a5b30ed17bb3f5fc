//! Formats records as Kafka's `DefaultMessageFormatter` does.

use std::io::{self, Write};

use chronik_client::FetchedRecord;

use crate::kafka::is_true;
use crate::settings::Settings;

pub struct Formatter {
    timestamp: bool,
    partition: bool,
    offset: bool,
    epoch: bool,
    headers: bool,
    key: bool,
    value: bool,
    key_separator: String,
    line_separator: String,
    headers_separator: String,
    null_literal: String,
    key_deserializer: Deserializer,
    value_deserializer: Deserializer,
}

/// The decoding applied to a key or value, selected by a Kafka deserializer class name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deserializer {
    Raw,
    /// A signed big-endian integer of this many bytes.
    Integer(usize),
}

impl Deserializer {
    fn from_class(class: &str) -> Result<Deserializer, String> {
        Ok(match class.strip_prefix("org.apache.kafka.common.serialization.").unwrap_or_default() {
            "StringDeserializer" | "ByteArrayDeserializer" | "BytesDeserializer" | "UUIDDeserializer" => {
                Deserializer::Raw
            }
            "ShortDeserializer" => Deserializer::Integer(2),
            "IntegerDeserializer" => Deserializer::Integer(4),
            "LongDeserializer" => Deserializer::Integer(8),
            _ => return Err(format!("The deserializer {class} is not supported")),
        })
    }

    fn deserialize(self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        match self {
            Deserializer::Raw => Ok(bytes.to_vec()),
            Deserializer::Integer(size) if bytes.len() == size => {
                let sign = if bytes[0] < 0x80 { 0 } else { 0xff };
                let mut extended = [sign; 8];
                extended[8 - size..].copy_from_slice(bytes);
                Ok(i64::from_be_bytes(extended).to_string().into_bytes())
            }
            Deserializer::Integer(size) => {
                let message =
                    format!("cannot deserialize an integer from {} bytes: expected {size} bytes", bytes.len());
                Err(io::Error::new(io::ErrorKind::InvalidData, message))
            }
        }
    }
}

impl Formatter {
    pub fn new(properties: &Settings) -> Result<Self, String> {
        // Each property is removed when it is read, so those that remain are not supported.
        let mut unread = properties.clone();
        let mut take = |key: &str| unread.remove(key);
        let deserializer =
            |class: Option<String>| class.as_deref().map_or(Ok(Deserializer::Raw), Deserializer::from_class);
        let formatter = Formatter {
            timestamp: take("print.timestamp").is_some_and(|value| is_true(&value)),
            partition: take("print.partition").is_some_and(|value| is_true(&value)),
            offset: take("print.offset").is_some_and(|value| is_true(&value)),
            epoch: take("print.epoch").is_some_and(|value| is_true(&value)),
            headers: take("print.headers").is_some_and(|value| is_true(&value)),
            key: take("print.key").is_some_and(|value| is_true(&value)),
            value: take("print.value").is_none_or(|value| is_true(&value)),
            key_separator: take("key.separator").unwrap_or_else(|| "\t".into()),
            line_separator: take("line.separator").unwrap_or_else(|| "\n".into()),
            headers_separator: take("headers.separator").unwrap_or_else(|| ",".into()),
            null_literal: take("null.literal").unwrap_or_else(|| "null".into()),
            key_deserializer: deserializer(take("key.deserializer"))?,
            value_deserializer: deserializer(take("value.deserializer"))?,
        };
        unread
            .into_keys()
            .next()
            .map_or(Ok(formatter), |key| Err(format!("The formatter property {key} is not supported")))
    }

    /// Writes one record. If its key or value cannot be deserialized, writes nothing and returns
    /// [`io::ErrorKind::InvalidData`].
    pub fn write(&self, out: &mut dyn Write, partition: i32, record: &FetchedRecord) -> io::Result<()> {
        let null = self.null_literal.as_bytes();
        let mut parts: Vec<Vec<u8>> = Vec::new();
        if self.timestamp {
            let kind = if record.log_append_time { "LogAppendTime" } else { "CreateTime" };
            let has_timestamp = record.timestamp >= 0;
            let text = if has_timestamp { format!("{kind}:{}", record.timestamp) } else { "NO_TIMESTAMP".to_owned() };
            parts.push(text.into_bytes());
        }
        if self.partition {
            parts.push(format!("Partition:{partition}").into_bytes());
        }
        if self.offset {
            parts.push(format!("Offset:{}", record.offset).into_bytes());
        }
        if self.epoch {
            parts.push(format!("Epoch:{}", record.leader_epoch).into_bytes());
        }
        if self.headers {
            let header = |h: &chronik_protocol::records::RecordHeader| {
                [&h.key, &b":"[..], h.value.as_deref().unwrap_or(null)].concat()
            };
            let headers: Vec<Vec<u8>> = record.headers.iter().map(header).collect();
            let none = headers.is_empty();
            parts.push(if none { b"NO_HEADERS".to_vec() } else { headers.join(self.headers_separator.as_bytes()) });
        }
        let fields =
            [(self.key, &record.key, self.key_deserializer), (self.value, &record.value, self.value_deserializer)];
        for (_, field, deserializer) in fields.into_iter().filter(|(is_printed, ..)| *is_printed) {
            parts.push(field.as_deref().map_or(Ok(null.to_vec()), |bytes| deserializer.deserialize(bytes))?);
        }
        if parts.is_empty() {
            return Ok(());
        }
        out.write_all(&parts.join(self.key_separator.as_bytes()))?;
        out.write_all(self.line_separator.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chronik_protocol::records::{Record, RecordHeader};
    use chronik_protocol::types::Offset;

    use super::*;
    use crate::kafka::parse_property;

    fn check(properties: &str, expect: &str) {
        let properties: Settings =
            properties.split_whitespace().map(|text| parse_property(text).expect(text)).collect();
        let header = |key: &'static str, value: &'static str| RecordHeader {
            key: Bytes::from_static(key.as_bytes()),
            value: Some(Bytes::from_static(value.as_bytes())),
        };
        let record = Record {
            offset: Offset(5),
            timestamp: 1_795_737_717_704,
            attributes: 0,
            key: Some(Bytes::from_static(b"k1")),
            value: None,
            headers: vec![header("h1", "v1"), header("h2", "v2")],
        };
        let record = FetchedRecord { record, log_append_time: false, leader_epoch: 7, broker: 1 };
        let mut out = Vec::new();
        Formatter::new(&properties)
            .expect("the properties should be valid")
            .write(&mut out, 2, &record)
            .expect("writing to a Vec should not fail");
        assert_eq!(String::from_utf8_lossy(&out), expect);
    }

    #[test]
    fn record_output_matches_default_message_formatter() {
        check("", "null\n");
        check("print.key=true null.literal=-", "k1\t-\n");
        let all = "print.timestamp=true print.partition=true print.offset=true print.headers=true print.key=true";
        check(all, "CreateTime:1795737717704\tPartition:2\tOffset:5\th1:v1,h2:v2\tk1\tnull\n");
        check("print.value=false print.epoch=true line.separator=;", "Epoch:7;");
        assert!(Formatter::new(&Settings::from([("print.colour".into(), "true".into())])).is_err());
    }

    #[test]
    fn integer_deserializers_print_decimal_values() {
        let deserializer = |class: &str| {
            Deserializer::from_class(&format!("org.apache.kafka.common.serialization.{class}Deserializer"))
        };
        let formatted = |class: &str, bytes: &[u8]| {
            deserializer(class).expect(class).deserialize(bytes).map(|text| String::from_utf8_lossy(&text).into_owned())
        };
        assert_eq!(formatted("Long", &[0, 0, 0, 0, 0, 0, 1, 2]).ok().as_deref(), Some("258"));
        assert_eq!(formatted("Integer", &[0xff, 0xff, 0xff, 0xfe]).ok().as_deref(), Some("-2"));
        assert_eq!(formatted("String", b"x").ok().as_deref(), Some("x"));
        assert_eq!(formatted("Short", b"x").map_err(|e| e.kind()), Err(io::ErrorKind::InvalidData));
        assert!(deserializer("Double").is_err());
    }
}
