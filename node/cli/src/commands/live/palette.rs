//! Styles, with and without colours.

use ratatui::style::{Color, Modifier, Style};

/// The styles of all elements. Without colours (`NO_COLOR`), font weight replaces them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Palette {
    /// Whether to use colours.
    pub(crate) colours: bool,
}

impl Palette {
    fn coloured(self, colour: Color, modifier: Modifier) -> Style {
        if self.colours { Style::new().fg(colour) } else { Style::new().add_modifier(modifier) }
    }

    /// Normal state.
    pub(crate) fn good(self) -> Style {
        self.coloured(Color::Green, Modifier::empty())
    }

    /// Unusual state.
    pub(crate) fn warning(self) -> Style {
        self.coloured(Color::Yellow, Modifier::BOLD)
    }

    /// Error.
    pub(crate) fn bad(self) -> Style {
        self.coloured(Color::LightRed, Modifier::BOLD).add_modifier(Modifier::BOLD)
    }

    /// Secondary information.
    pub(crate) fn quiet(self) -> Style {
        self.coloured(Color::DarkGray, Modifier::DIM)
    }

    /// Emphasis.
    pub(crate) fn strong(self) -> Style {
        Style::new().add_modifier(Modifier::BOLD)
    }

    pub(crate) fn leader(self) -> Style {
        self.coloured(Color::Cyan, Modifier::BOLD).add_modifier(Modifier::BOLD)
    }

    /// A region's name.
    pub(crate) fn region(self) -> Style {
        self.coloured(Color::LightBlue, Modifier::BOLD).add_modifier(Modifier::BOLD)
    }

    /// Traffic from clients.
    pub(crate) fn received(self) -> Style {
        self.coloured(Color::Magenta, Modifier::empty())
    }

    /// Traffic to clients.
    pub(crate) fn sent(self) -> Style {
        self.coloured(Color::Green, Modifier::empty())
    }

    /// Heads of columns.
    pub(crate) fn heads(self) -> Style {
        self.coloured(Color::Gray, Modifier::UNDERLINED).add_modifier(Modifier::UNDERLINED)
    }
}
