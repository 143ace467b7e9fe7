//! Styles, with and without colours.

use ratatui::style::{Color, Modifier, Style};

/// The styles of all elements. Without colours (`NO_COLOR`), font weight replaces them.
#[derive(Clone, Copy, Debug)]
pub struct Palette {
    /// Whether to use colours.
    pub colours: bool,
}

impl Palette {
    fn coloured(self, colour: Color, modifier: Modifier) -> Style {
        if self.colours { Style::new().fg(colour) } else { Style::new().add_modifier(modifier) }
    }

    /// Normal state.
    pub fn good(self) -> Style {
        self.coloured(Color::Green, Modifier::empty())
    }

    /// Unusual state.
    pub fn warning(self) -> Style {
        self.coloured(Color::Yellow, Modifier::BOLD)
    }

    /// Error.
    pub fn bad(self) -> Style {
        self.coloured(Color::LightRed, Modifier::BOLD).add_modifier(Modifier::BOLD)
    }

    /// Secondary information.
    pub fn quiet(self) -> Style {
        self.coloured(Color::DarkGray, Modifier::DIM)
    }

    /// Emphasis.
    pub fn strong(self) -> Style {
        Style::new().add_modifier(Modifier::BOLD)
    }

    pub fn leader(self) -> Style {
        self.coloured(Color::Cyan, Modifier::BOLD).add_modifier(Modifier::BOLD)
    }

    /// A region's name.
    pub fn region(self) -> Style {
        self.coloured(Color::LightBlue, Modifier::BOLD).add_modifier(Modifier::BOLD)
    }

    /// Traffic from clients.
    pub fn received(self) -> Style {
        self.coloured(Color::Magenta, Modifier::empty())
    }

    /// Traffic to clients.
    pub fn sent(self) -> Style {
        self.coloured(Color::Green, Modifier::empty())
    }

    /// Heads of columns.
    pub fn heads(self) -> Style {
        self.coloured(Color::Gray, Modifier::UNDERLINED).add_modifier(Modifier::UNDERLINED)
    }
}
