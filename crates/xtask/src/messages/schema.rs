//! Parses Kafka's JSON message schemas. Only the layouts are read, and the descriptions are ignored.

use std::path::Path;

use serde::Deserialize;
use serde_json::Value;

use crate::run::{Failed, read};

/// The schema of one message.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Schema {
    pub name: String,
    /// `request`, `response`, `data`, `coordinator-key` or `coordinator-value`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The API key, or the record type in a coordinator's topic.
    pub api_key: Option<i16>,
    /// The stable versions.
    pub valid_versions: Versions,
    #[serde(default)]
    latest_version_unstable: bool,
    pub flexible_versions: Versions,
    pub fields: Vec<Field>,
    /// The structs that fields refer to by name instead of defining them.
    #[serde(default)]
    pub common_structs: Vec<CommonStruct>,
}

#[derive(Deserialize)]
pub struct CommonStruct {
    pub name: String,
    pub fields: Vec<Field>,
}

/// A field of a struct. An unknown property is an error, because it could change the encoding.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Field {
    pub name: String,
    /// A primitive type or the name of a struct, with the prefix `[]` for an array.
    #[serde(rename = "type")]
    pub kind: String,
    pub versions: Option<Versions>,
    pub nullable_versions: Option<Versions>,
    pub tagged_versions: Option<Versions>,
    pub tag: Option<u32>,
    pub default: Option<Value>,
    /// Whether the value can be dropped in a version that lacks the field.
    #[serde(default)]
    pub ignorable: bool,
    pub entity_type: Option<String>,
    /// The fields of the struct that this field defines.
    pub fields: Option<Vec<Field>>,
    #[serde(rename = "about")]
    _about: Option<serde::de::IgnoredAny>,
    #[serde(rename = "mapKey")]
    _map_key: Option<bool>,
    #[serde(rename = "zeroCopy")]
    _zero_copy: Option<bool>,
}

/// An inclusive range of versions, which is empty if `min` exceeds `max`.
#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(try_from = "String")]
pub struct Versions {
    pub min: i16,
    pub max: i16,
}

impl Schema {
    pub fn load(path: &Path) -> Result<Schema, Failed> {
        Schema::parse(&read(path)?).map_err(|e| Failed(format!("cannot parse {}: {e}", path.display())))
    }

    /// Parses JSON that may contain comment lines.
    pub fn parse(text: &str) -> serde_json::Result<Schema> {
        let lines: Vec<_> =
            text.lines().map(|line| if line.trim_start().starts_with("//") { "" } else { line }).collect();
        let mut schema: Schema = serde_json::from_str(&lines.join("\n"))?;
        schema.valid_versions.max -= i16::from(schema.latest_version_unstable);
        Ok(schema)
    }

    /// Makes version 0 valid, and adds the field with the JSON definition `field` to the innermost struct.
    pub fn restore_version_0(&mut self, field: &str) -> serde_json::Result<()> {
        fn add(fields: &mut Vec<Field>, added: Field) {
            match fields.iter_mut().find_map(|field| field.fields.as_mut()) {
                Some(inner) => add(inner, added),
                None => fields.push(added),
            }
        }
        self.valid_versions.min = 0;
        serde_json::from_str(field).map(|field| add(&mut self.fields, field))
    }
}

impl Versions {
    pub const NONE: Versions = Versions { min: i16::MAX, max: -1 };

    pub fn is_empty(self) -> bool {
        self.min > self.max
    }

    pub fn intersect(self, other: Versions) -> Versions {
        Versions { min: self.min.max(other.min), max: self.max.min(other.max) }
    }
}

impl TryFrom<String> for Versions {
    type Error = std::num::ParseIntError;

    /// Parses `none`, `3`, `3+` or `3-5`.
    fn try_from(text: String) -> Result<Self, Self::Error> {
        if text == "none" {
            return Ok(Versions::NONE);
        }
        if let Some(min) = text.strip_suffix('+') {
            return Ok(Versions { min: min.parse()?, max: i16::MAX });
        }
        let (min, max) = text.split_once('-').unwrap_or((&text, &text));
        Ok(Versions { min: min.parse()?, max: max.parse()? })
    }
}
