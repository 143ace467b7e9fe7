//! The bytes of Raft's values, on the disk (`stored`) and between nodes (`messages`).
//!
//! Each type of openraft is converted to a record of this crate, so a new version of openraft cannot change what
//! released nodes wrote and expect. Records are MessagePack without field names: keep the order of their fields, and
//! the names of their variants. Nodes refuse a record with more fields than they know.
//!
//! - `types`: the type parameters of openraft.

pub(crate) mod messages;
mod stored;
#[cfg(test)]
mod tests;
pub(crate) mod types;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::io;

/// A value that is stored or sent as a record.
pub(crate) trait Encoding {
    type Record: Serialize + DeserializeOwned;

    fn to_record(&self) -> Self::Record;

    fn from_record(record: Self::Record) -> Self;
}

pub(crate) fn encode<T: Encoding>(value: &T) -> io::Result<Vec<u8>> {
    rmp_serde::to_vec(&value.to_record()).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

pub(crate) fn decode<T: Encoding>(bytes: &[u8]) -> io::Result<T> {
    rmp_serde::from_slice(bytes).map(T::from_record).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// For fields with `#[serde(with = "encoding")]`.
pub(crate) fn serialize<T: Encoding, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.to_record().serialize(serializer)
}

/// See [`serialize`].
pub(crate) fn deserialize<'de, T: Encoding, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::Record::deserialize(deserializer).map(T::from_record)
}

/// Implements [`Encoding`] for types that are their own records.
macro_rules! own_records {
    ($($name:ty),*) => {$(
        impl $crate::encoding::Encoding for $name {
            type Record = Self;

            fn to_record(&self) -> Self {
                *self
            }

            fn from_record(record: Self) -> Self {
                record
            }
        }
    )*};
}
pub(crate) use own_records;

own_records!((), u64);

impl<T: Encoding> Encoding for Option<T> {
    type Record = Option<T::Record>;

    fn to_record(&self) -> Self::Record {
        self.as_ref().map(T::to_record)
    }

    fn from_record(record: Self::Record) -> Self {
        record.map(T::from_record)
    }
}

impl<T: Encoding, E: Encoding> Encoding for Result<T, E> {
    type Record = Result<T::Record, E::Record>;

    fn to_record(&self) -> Self::Record {
        self.as_ref().map(T::to_record).map_err(E::to_record)
    }

    fn from_record(record: Self::Record) -> Self {
        record.map(T::from_record).map_err(E::from_record)
    }
}

impl<A: Encoding, B: Encoding> Encoding for (A, B) {
    type Record = (A::Record, B::Record);

    fn to_record(&self) -> Self::Record {
        (self.0.to_record(), self.1.to_record())
    }

    fn from_record((first, second): Self::Record) -> Self {
        (A::from_record(first), B::from_record(second))
    }
}
