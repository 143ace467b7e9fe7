//! The declaration of a parameter.

/// A parameter of an operation.
#[derive(Clone, Copy)]
pub struct ApiParameter {
    pub name: &'static str,
    pub place: ParameterPlace,
    pub kind: ParameterKind,
    pub is_required: bool,
    pub description: &'static str,
    pub example: Option<&'static str>,
}

/// The part of a request that has a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParameterPlace {
    Query,
    Path,
    Header,
}

/// The valid values of a parameter.
#[derive(Clone, Copy)]
pub enum ParameterKind {
    /// `true` or `false`.
    Flag,
    /// A whole number from this one on.
    NumberFrom(u64),
    /// A time of RFC 3339.
    Time,
    OneOf(&'static [&'static str]),
    Text,
    /// A text of at most so many characters.
    TextUpTo(usize),
    /// A text that matches a regular expression.
    Matching(&'static str),
    /// The same with at most 255 characters, the limit of repository names.
    NameMatching(&'static str),
}

impl ApiParameter {
    /// An optional query parameter.
    pub(crate) const fn new(name: &'static str, kind: ParameterKind, description: &'static str) -> Self {
        Self { name, place: ParameterPlace::Query, kind, is_required: false, description, example: None }
    }

    pub(crate) const fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    pub(crate) const fn in_path(self) -> Self {
        Self { place: ParameterPlace::Path, ..self.required() }
    }

    pub(crate) const fn in_header(self) -> Self {
        Self { place: ParameterPlace::Header, ..self }
    }

    pub(crate) const fn example(self, example: &'static str) -> Self {
        Self { example: Some(example), ..self }
    }
}
