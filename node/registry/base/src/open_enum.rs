//! Enum values in reports that nodes of other versions can send and read.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeOwned};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::fmt::{self, Display};

/// A value of the enum `T` in a report, or a word that this version does not know. The command line can therefore read
/// and print the reports of newer nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum OpenEnum<T> {
    /// A value that this version knows. Nodes send no others.
    Known(T),
    /// A value that a newer version added. Empty if an older node did not send the field.
    Unknown(String),
}

impl<T> OpenEnum<T> {
    /// Whether the node sent a value.
    #[must_use]
    pub fn is_reported(&self) -> bool {
        !matches!(self, Self::Unknown(word) if word.is_empty())
    }
}

impl<T> Default for OpenEnum<T> {
    fn default() -> Self {
        Self::Unknown(String::new())
    }
}

impl<T> From<T> for OpenEnum<T> {
    fn from(value: T) -> Self {
        Self::Known(value)
    }
}

impl<T: PartialEq> PartialEq<T> for OpenEnum<T> {
    fn eq(&self, value: &T) -> bool {
        matches!(self, Self::Known(known) if known == value)
    }
}

/// The word in the report.
impl<T: Serialize> Display for OpenEnum<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl<T: DeserializeOwned> JsonSchema for OpenEnum<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        std::any::type_name::<Self>().into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "enum": variant_names::<T>() })
    }
}

/// The names of the variants of an enum without fields, as serde reads them.
pub fn variant_names<T: DeserializeOwned>() -> &'static [&'static str] {
    match T::deserialize(StrDeserializer::<UnknownVariant>::new("")) {
        Ok(_) => &[],
        Err(UnknownVariant { expected }) => expected,
    }
}

/// The error with which serde refuses an unknown variant.
#[derive(Debug, thiserror::Error)]
#[error("expected one of {expected:?}")]
struct UnknownVariant {
    expected: &'static [&'static str],
}

impl de::Error for UnknownVariant {
    fn custom<M: Display>(_: M) -> Self {
        Self { expected: &[] }
    }

    fn unknown_variant(_: &str, expected: &'static [&'static str]) -> Self {
        Self { expected }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

    use super::{OpenEnum, variant_names};
    use portolan_meta::row::NodeState;
    use serde_json::{Value, json};

    #[test]
    fn unknown_values_survive_a_round_trip() {
        for (word, known) in [("up", Some(NodeState::Up)), ("draining", Some(NodeState::Draining)), ("evicted", None)] {
            let value: OpenEnum<NodeState> = serde_json::from_value(json!(word)).unwrap();
            assert_eq!((value.to_string(), serde_json::to_value(&value).unwrap()), (word.to_owned(), json!(word)));
            assert_eq!(known.is_some_and(|known| value == known), known.is_some(), "{word}");
            assert!(value.is_reported() && value != NodeState::Out, "{word}");
        }
        assert!(!OpenEnum::<NodeState>::default().is_reported());
        assert!(serde_json::from_value::<OpenEnum<NodeState>>(Value::Null).is_err());
    }

    #[test]
    fn the_schema_lists_all_variants() {
        assert_eq!(variant_names::<NodeState>(), ["up", "down", "out", "draining"]);
    }
}
