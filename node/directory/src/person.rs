//! People, as providers describe them.

/// A person whom a provider knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Person {
    /// Identifies the person at the provider, even after a change of the name.
    pub subject: String,
    /// Name of the person, which may change.
    pub name: String,
    /// Groups of the person, as the provider identifies them.
    pub groups: Vec<String>,
}

/// The answer of a directory about a known person.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccountState {
    Active(Person),
    /// The entry is disabled, or its end date has passed.
    Ended,
    /// The entry was removed, or the settings for the search are wrong.
    NotFound,
}
