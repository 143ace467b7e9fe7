//! Parses reports of newer nodes, which may have fields that this version does not know.
//!
//! Most reports ignore such fields anyway. Settings refuse them, because a node must not ignore a part of a request.

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;
use serde_json::{Error, Value};

/// Parses JSON. Ignores fields that this version does not know, even in settings.
///
/// # Errors
/// Fails if the JSON is invalid or lacks a field.
pub(crate) fn parse<T: DeserializeOwned>(json: &str) -> Result<T, Error> {
    // The first error has the position in the text.
    serde_json::from_str(json)
        .or_else(|error| serde_json::from_str(json).and_then(|value| T::deserialize(KnownFields(value))).or(Err(error)))
}

/// A value without the fields that its type does not have.
struct KnownFields(Value);

impl<'de> IntoDeserializer<'de, Error> for KnownFields {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for KnownFields {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Array(values) => visitor.visit_seq(SeqDeserializer::new(values.into_iter().map(Self))),
            Value::Object(fields) => {
                visitor.visit_map(MapDeserializer::new(fields.into_iter().map(|(name, value)| (name, Self(value)))))
            }
            value => value.deserialize_any(visitor),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        known: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let Self(mut value) = self;
        if let Value::Object(fields) = &mut value {
            fields.retain(|name, _| known.contains(&name.as_str()));
        }
        Self(value).deserialize_any(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.0 {
            Value::Object(fields) => {
                let variant = fields.into_iter().map(|(name, value)| (name, Self(value)));
                visitor.visit_enum(MapAccessDeserializer::new(MapDeserializer::new(variant)))
            }
            word => word.deserialize_enum(name, variants, visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::parse;
    use portolan_registry::{BandwidthSettings, ReposReport};
    use serde_json::json;

    #[test]
    fn unknown_fields_in_settings_of_newer_nodes_are_ignored() {
        let settings = json!({
            "regions": {"never_outside": ["eu"]}, "copies": 2, "ack": {"regions": 1, "copies": 2},
            "tag_reads": {"bounded_ms": 5}, "partition": "fail",
        });
        let report =
            |settings| json!({"prefixes": [{"prefix": "a", "settings": settings}], "repositories": [], "next": null});
        let mut newer = settings.clone();
        (newer["ack"]["zones"], newer["compression"]) = (json!(2), json!({"level": 3}));
        let newer = report(newer).to_string();
        assert!(serde_json::from_str::<ReposReport>(&newer).is_err(), "a request with these fields is refused");
        assert_eq!(parse::<ReposReport>(&newer).unwrap(), serde_json::from_value(report(settings)).unwrap());
    }

    #[test]
    fn parse_errors_have_the_line_and_column() {
        for (text, want) in [
            (r#"{"limits": [{"from": "eu"}]}"#, "missing field `bytes_per_second` at line 1 column 26"),
            ("<html>", "expected value at line 1 column 1"),
        ] {
            assert_eq!(parse::<BandwidthSettings>(text).unwrap_err().to_string(), want);
        }
    }
}
