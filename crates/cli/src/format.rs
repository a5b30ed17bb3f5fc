//! Record output formats, compatible with kcat's `-f` format tokens and its JSON output.

use std::io::{self, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use chronik_client::FetchedRecord;
use chronik_protocol::records::Record;
use serde_json::{Map, Value, json};

/// A parsed `--format` string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Format(Vec<Part>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Literal(Vec<u8>),
    Topic,
    Partition,
    Offset,
    Key,
    KeyLength,
    Value,
    ValueLength,
    /// The value's length as a 4-byte big-endian integer, for framing binary values.
    ValueLengthBinary,
    Timestamp,
    Headers,
}

impl Format {
    /// Parses a format string.
    ///
    /// The tokens are `%t` topic, `%p` partition, `%o` offset, `%k` key, `%K` key length, `%s` value, `%S` value
    /// length, `%R` value length in binary, `%T` timestamp, `%h` headers, and `%%` for a percent sign. The escapes are
    /// `\n \r \t \0 \\ \xHH`.
    pub fn parse(text: &str) -> Result<Format, String> {
        let mut parts = Vec::new();
        let mut literal = Vec::new();
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            match c {
                '%' => {
                    let token =
                        chars.next().ok_or("the format ends with an incomplete token; write %% for a percent sign")?;
                    let part = match token {
                        '%' => {
                            literal.push(b'%');
                            continue;
                        }
                        't' => Part::Topic,
                        'p' => Part::Partition,
                        'o' => Part::Offset,
                        'k' => Part::Key,
                        'K' => Part::KeyLength,
                        's' => Part::Value,
                        'S' => Part::ValueLength,
                        'R' => Part::ValueLengthBinary,
                        'T' => Part::Timestamp,
                        'h' => Part::Headers,
                        other => {
                            return Err(format!(
                                "unknown format token %{other}: expected one of %t %p %o %k %K %s %S %R %T %h %%"
                            ));
                        }
                    };
                    if !literal.is_empty() {
                        parts.push(Part::Literal(std::mem::take(&mut literal)));
                    }
                    parts.push(part);
                }
                '\\' => literal.push(parse_escape(&mut chars)?),
                c => literal.extend(c.encode_utf8(&mut [0; 4]).bytes()),
            }
        }
        if !literal.is_empty() {
            parts.push(Part::Literal(literal));
        }
        Ok(Format(parts))
    }

    pub fn write(&self, out: &mut impl Write, topic: &str, partition: i32, record: &Record) -> io::Result<()> {
        for part in &self.0 {
            match part {
                Part::Literal(bytes) => out.write_all(bytes)?,
                Part::Topic => out.write_all(topic.as_bytes())?,
                Part::Partition => write!(out, "{partition}")?,
                Part::Offset => write!(out, "{}", record.offset)?,
                Part::Key => out.write_all(record.key.as_deref().unwrap_or_default())?,
                Part::KeyLength => write!(out, "{}", length(record.key.as_deref()))?,
                Part::Value => out.write_all(record.value.as_deref().unwrap_or_default())?,
                Part::ValueLength => write!(out, "{}", length(record.value.as_deref()))?,
                Part::ValueLengthBinary => {
                    let length = i32::try_from(length(record.value.as_deref())).unwrap_or(i32::MAX);
                    out.write_all(&length.to_be_bytes())?;
                }
                Part::Timestamp => write!(out, "{}", record.timestamp)?,
                Part::Headers => write_headers(out, record)?,
            }
        }
        Ok(())
    }
}

/// Returns the length of a key or value in bytes, or -1 if it is null.
fn length(field: Option<&[u8]>) -> i64 {
    field.map_or(-1, |bytes| bytes.len() as i64)
}

fn write_headers(out: &mut impl Write, record: &Record) -> io::Result<()> {
    for (index, header) in record.headers.iter().enumerate() {
        if index > 0 {
            out.write_all(b",")?;
        }
        out.write_all(&header.key)?;
        out.write_all(b"=")?;
        out.write_all(header.value.as_deref().unwrap_or(b"NULL"))?;
    }
    Ok(())
}

/// Parses the escape sequence that follows a backslash and returns the byte that it represents.
fn parse_escape(chars: &mut std::str::Chars<'_>) -> Result<u8, String> {
    let c = chars.next().ok_or("incomplete escape sequence: the text ends with a backslash")?;
    Ok(match c {
        'n' => b'\n',
        'r' => b'\r',
        't' => b'\t',
        '0' => 0,
        '\\' => b'\\',
        'x' => {
            let digits: String = chars.by_ref().take(2).collect();
            let byte = u8::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 2);
            byte.ok_or_else(|| format!("invalid escape sequence \\x{digits}: expected two hexadecimal digits"))?
        }
        other => return Err(format!("unknown escape sequence \\{other}: expected one of \\n \\r \\t \\0 \\\\ \\xHH")),
    })
}

/// Parses a non-empty delimiter, which may contain the same escape sequences as a format string.
pub fn unescape_delimiter(text: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => bytes.push(parse_escape(&mut chars)?),
            c => bytes.extend(c.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    if bytes.is_empty() { Err("the delimiter must not be empty".into()) } else { Ok(bytes) }
}

/// Converts a record to a JSON object with kcat's field names.
pub fn json(topic: &str, partition: i32, record: &FetchedRecord) -> Value {
    let mut object = Map::new();
    object.insert("topic".into(), json!(topic));
    object.insert("partition".into(), json!(partition));
    object.insert("offset".into(), json!(record.offset));
    let timestamp_type = if record.log_append_time { "logappend" } else { "create" };
    object.insert("tstype".into(), json!(timestamp_type));
    object.insert("ts".into(), json!(record.timestamp));
    object.insert("broker".into(), json!(record.broker));
    insert_record_fields(record, &mut object);
    Value::Object(object)
}

/// Adds a record's timestamp, headers, key and value to `object`, using kcat's field names.
///
/// Invalid UTF-8 is replaced with U+FFFD, and the exact bytes are then added in a Base64 field, such as
/// `payload_base64` for `payload`.
pub fn insert_record_fields(record: &Record, object: &mut Map<String, Value>) {
    object.insert("ts".into(), json!(record.timestamp));
    if !record.headers.is_empty() {
        // Headers are a flat array rather than an object because header keys can repeat.
        let pairs = record.headers.iter().flat_map(|h| [Some(&h.key[..]), h.value.as_deref()]);
        let pairs: Vec<Option<&[u8]>> = pairs.collect();
        object.insert("headers".into(), pairs.iter().map(|field| to_json_string(*field)).collect());
        if !pairs.iter().all(|field| is_utf8(*field)) {
            object.insert("headers_base64".into(), pairs.iter().map(|field| to_json_base64(*field)).collect());
        }
    }
    for (name, field) in [("key", record.key.as_deref()), ("payload", record.value.as_deref())] {
        object.insert(name.into(), to_json_string(field));
        if !is_utf8(field) {
            object.insert(format!("{name}_base64"), to_json_base64(field));
        }
    }
}

fn is_utf8(field: Option<&[u8]>) -> bool {
    field.is_none_or(|bytes| std::str::from_utf8(bytes).is_ok())
}

fn to_json_string(field: Option<&[u8]>) -> Value {
    field.map_or(Value::Null, |bytes| Value::String(String::from_utf8_lossy(bytes).into_owned()))
}

fn to_json_base64(field: Option<&[u8]>) -> Value {
    field.map_or(Value::Null, |bytes| Value::String(BASE64.encode(bytes)))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chronik_protocol::records::RecordHeader;
    use chronik_protocol::types::Offset;

    use super::*;

    fn record(key: Option<&'static str>, value: Option<&'static str>) -> Record {
        let header = |key: &'static str, value: Option<&'static str>| RecordHeader {
            key: Bytes::from_static(key.as_bytes()),
            value: value.map(|v| Bytes::from_static(v.as_bytes())),
        };
        Record {
            offset: Offset(42),
            timestamp: 1_700_000_000_000,
            attributes: 0,
            key: key.map(|k| Bytes::from_static(k.as_bytes())),
            value: value.map(|v| Bytes::from_static(v.as_bytes())),
            headers: vec![header("a", Some("1")), header("b", None)],
        }
    }

    fn check(format: &str, record: &Record, expect: &[u8]) {
        let mut out = Vec::new();
        let format = Format::parse(format).expect(format);
        format.write(&mut out, "topic", 3, record).expect("writing to a Vec should not fail");
        assert_eq!(String::from_utf8_lossy(&out), String::from_utf8_lossy(expect), "{format:?}");
    }

    #[test]
    fn formats_every_token_and_escape() {
        let full = record(Some("key"), Some("value"));
        check("%t", &full, b"topic");
        check("%p", &full, b"3");
        check("%o", &full, b"42");
        check("%k/%K", &full, b"key/3");
        check("%s/%S", &full, b"value/5");
        check("%R%s", &full, b"\0\0\0\x05value");
        check("%T", &full, b"1700000000000");
        check("%h", &full, b"a=1,b=NULL");
        check("100%%\\n\\t\\r\\\\\\x41\\0", &full, b"100%\n\t\r\\A\0");
        check("%t [%p] at %o: %k=%s\\n", &full, b"topic [3] at 42: key=value\n");
        check("ä%s", &full, "ävalue".as_bytes());
    }

    #[test]
    fn null_field_prints_as_empty_with_length_minus_one() {
        let null = record(None, None);
        check("%k|%K|%s|%S", &null, b"|-1||-1");
        check("%k|%K", &record(Some(""), None), b"|0");
        let null = FetchedRecord { record: null, log_append_time: false, leader_epoch: 0, broker: 1 };
        assert_eq!(json("t", 0, &null)["payload"], Value::Null);
    }

    #[test]
    fn json_preserves_non_utf8_bytes_as_base64() {
        let to_json = |record: &Record| {
            let mut object = Map::new();
            insert_record_fields(record, &mut object);
            Value::Object(object)
        };
        let plain = to_json(&record(Some("ä"), None));
        let expected =
            json!({ "ts": 1_700_000_000_000i64, "headers": ["a", "1", "b", null], "key": "ä", "payload": null });
        assert_eq!(plain, expected, "the JSON should match kcat's");
        let mut binary = record(None, None);
        binary.value = Some(Bytes::from_static(b"a\xff\0b"));
        binary.headers[0].value = Some(Bytes::from_static(b"\x80"));
        let binary_json = to_json(&binary);
        assert_eq!(
            (&binary_json["payload"], &binary_json["payload_base64"]),
            (&json!("a\u{fffd}\0b"), &json!("Yf8AYg=="))
        );
        assert_eq!((&binary_json["key"], binary_json.get("key_base64")), (&Value::Null, None));
        assert_eq!(binary_json["headers_base64"], json!(["YQ==", "gA==", "Yg==", null]));
    }

    #[test]
    fn invalid_formats_and_delimiters_are_rejected() {
        for bad in ["%", "%z", "\\", "\\q", "\\x4", "\\xzz"] {
            assert!(Format::parse(bad).is_err(), "{bad}");
        }
        assert_eq!(unescape_delimiter("\\t"), Ok(vec![b'\t']));
        assert!(unescape_delimiter("").is_err());
    }
}
