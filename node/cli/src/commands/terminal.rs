//! Output of commands: tables, warnings, and colours on terminals.

use super::formatting;
use crate::client::ReportResponse;
use crate::response_warnings::ResponseWarnings;
use comfy_table::{CellAlignment, ContentArrangement, Row, Table, presets};
use portolan_process::error::{CommandError, UsageError};
use portolan_units::text::is_control;
use std::fmt::{self, Display};
use std::io::{self, IsTerminal, Write};
use std::iter::{repeat, repeat_n};

/// The escape sequences of [`paint`].
const PAINT_CODES: [&str; 5] = ["[0m", "[1m", "[2m", "[31m", "[32m"];

/// Whether to use colours: standard output is a terminal, and `NO_COLOR` is not set.
pub fn colours() -> bool {
    io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none()
}

/// Creates a table with aligned columns and no borders.
pub fn table(heads: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(heads.iter().copied());
    table
}

/// Aligns columns of numbers to the right.
pub(crate) fn align_right(table: &mut Table, columns: impl IntoIterator<Item = usize>) {
    for column in columns {
        if let Some(column) = table.column_mut(column) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
}

/// Renders a table with highlighted heads.
pub fn render_table(table: &Table) -> String {
    render_marked_table(table, |_| false)
}

/// Renders a table with highlighted heads, and marks each row for whose number `is_marked` returns true.
pub(crate) fn render_marked_table(table: &Table, is_marked: impl Fn(usize) -> bool) -> String {
    join_lines(&table_lines(table, is_marked))
}

/// The lines of a table, see [`render_marked_table`].
pub(crate) fn table_lines(table: &Table, is_marked: impl Fn(usize) -> bool) -> Vec<StyledLine> {
    let text = table.trim_fmt();
    let mut lines = text.lines();
    let heads = StyledLine::new(lines.next().unwrap_or_default(), Some(Colour::Strong));
    // A cell may have several lines.
    let height = |row: &Row| row.cell_iter().map(|cell| cell.content().split('\n').count()).max().unwrap_or(1);
    let marks = table.row_iter().enumerate().flat_map(|(number, row)| repeat_n(is_marked(number), height(row)));
    let rows = lines
        .zip(marks.chain(repeat(false)))
        .map(|(line, is_marked)| StyledLine::new(line, is_marked.then_some(Colour::Bad)));
    std::iter::once(heads).chain(rows).collect()
}

/// Renders lines for standard output.
pub(crate) fn join_lines(lines: &[StyledLine]) -> String {
    lines.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

/// A line with colours, for standard output or a live view.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StyledLine {
    parts: Vec<(String, Option<Colour>)>,
    /// Whether a live view continues the last part on further lines, as a sentence and not as a row of a table.
    is_sentence: bool,
}

impl StyledLine {
    /// Creates a line with one part.
    pub(crate) fn new(text: impl Into<String>, colour: Option<Colour>) -> Self {
        Self { parts: vec![(text.into(), colour)], is_sentence: false }
    }

    /// Appends a part.
    pub(crate) fn with(mut self, text: impl Into<String>, colour: Option<Colour>) -> Self {
        self.parts.push((text.into(), colour));
        self
    }

    /// Marks the last part as a sentence.
    pub(crate) fn into_sentence(self) -> Self {
        Self { is_sentence: true, ..self }
    }

    /// The texts with their colours.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (&str, Option<Colour>)> {
        self.parts.iter().map(|(text, colour)| (text.as_str(), *colour))
    }

    /// Wraps a sentence at a width. Further lines begin below its first word.
    pub(crate) fn wrapped(&self, width: usize) -> Vec<Self> {
        let Some(((sentence, colour), label)) = self.parts.split_last().filter(|_| self.is_sentence) else {
            return vec![self.clone()];
        };
        let indent: usize = label.iter().map(|(text, _)| text.chars().count()).sum();
        let line = |(number, text): (usize, String)| {
            let mut parts = if number == 0 { label.to_vec() } else { vec![(" ".repeat(indent), None)] };
            parts.push((text, *colour));
            Self { parts, is_sentence: false }
        };
        formatting::wrap(sentence, width.saturating_sub(indent)).into_iter().enumerate().map(line).collect()
    }
}

impl Display for StyledLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (text, colour) in self.parts() {
            match colour {
                Some(colour) => f.write_str(&paint(text, colour))?,
                None => f.write_str(text)?,
            }
        }
        Ok(())
    }
}

/// Prints a report, as JSON or as text with the warnings below it.
///
/// # Errors
/// Fails if standard output is closed.
pub fn print_report<T>(report: &ReportResponse<T>, json: bool, render: impl FnOnce(&T) -> String) -> io::Result<()> {
    if json {
        return print_line(report.json.trim_end());
    }
    let warnings = render_warnings(&report.warnings);
    let text = render(&report.data);
    print_line(&if warnings.is_empty() { text } else { format!("{text}\n\n{warnings}") })
}

/// The warnings of a response, one line each, with its staleness.
pub(crate) fn render_warnings(warnings: &ResponseWarnings) -> String {
    let age = warnings.stale_ms().map_or_else(String::new, |age| format!(" (confirmed {} ago)", formatting::age(age)));
    let label = paint("warning:", Colour::Bad);
    let lines = warnings.lines().into_iter().map(|warning| format!("{label} {warning}{age}"));
    lines.collect::<Vec<_>>().join("\n")
}

/// Prints a line to standard output, and flushes it.
///
/// # Errors
/// Fails if standard output is closed.
pub fn print_line(line: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let line = escape_controls(line, out.is_terminal());
    writeln!(out, "{line}")?;
    out.flush()
}

/// Prints warnings on standard error, where people also see them if a program reads the output.
pub(super) fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        eprintln!("warning: {}", portolan_units::text::printable(warning));
    }
}

/// Escapes the control characters of texts that no report has supplied, such as those of files. The escapes are those
/// of JSON, which thus keeps its values. In a pipe it also keeps its bytes, because audit lines have hashes.
fn escape_controls(text: &str, is_terminal: bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        let is_kept = match character {
            '\n' | '\t' => true,
            '\r' => text[at..].starts_with("\r\n"),
            '\u{1b}' => is_terminal && PAINT_CODES.iter().any(|code| text[at + 1..].starts_with(code)),
            '\0'..' ' => false,
            _ => !is_terminal || !is_control(character),
        };
        if is_kept {
            escaped.push(character);
        } else {
            escaped.push_str(&format!("\\u{:04x}", u32::from(character)));
        }
    }
    escaped
}

/// Asks a question on standard error, because standard output may be a file. Returns the answer.
///
/// # Errors
/// Fails if standard error or standard input is closed.
pub fn ask(question: &str) -> io::Result<String> {
    let mut terminal = io::stderr().lock();
    write!(terminal, "{question} ")?;
    terminal.flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(answer.trim().to_owned())
}

/// Returns whether the answer to a question is yes.
///
/// # Errors
/// Those of [`ask`].
pub fn confirm(question: &str) -> io::Result<bool> {
    Ok(matches!(ask(&format!("{question} [y/N]"))?.to_ascii_lowercase().as_str(), "y" | "yes"))
}

/// For a command without its `--yes`.
pub(super) fn require_confirmation(question: &str) -> Result<(), CommandError> {
    if !io::stdin().is_terminal() {
        return Err(CommandError::Usage(UsageError::NeedsYes));
    }
    if confirm(question)? { Ok(()) } else { Err(CommandError::NotApproved) }
}

/// Colours a text, if [`colours`] allows it.
pub fn paint(text: &str, colour: Colour) -> String {
    if !colours() {
        return text.to_owned();
    }
    let code = match colour {
        Colour::Good => 32,
        Colour::Bad => 31,
        Colour::Quiet => 2,
        Colour::Strong => 1,
    };
    format!("\u{1b}[{code}m{text}\u{1b}[0m")
}

/// Meaning of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colour {
    /// Success.
    Good,
    /// A problem.
    Bad,
    /// Secondary information.
    Quiet,
    /// Emphasis.
    Strong,
}

#[cfg(test)]
mod tests {
    use super::{Colour, StyledLine, escape_controls};

    #[test]
    fn only_sentences_are_wrapped_below_their_label() {
        let line = StyledLine::new("warning: ", Some(Colour::Bad)).with("one two three", None);
        assert_eq!(line.wrapped(16), std::slice::from_ref(&line));
        let texts: Vec<String> = line.into_sentence().wrapped(16).iter().map(ToString::to_string).collect();
        assert_eq!(texts, ["warning: one two", "         three"]);
    }

    #[test]
    fn only_colours_and_line_ends_reach_a_terminal() {
        let text = "\u{1b}[31ma\u{1b}[2K\rb\u{9b}\n";
        assert_eq!(escape_controls(text, true), "\u{1b}[31ma\\u001b[2K\\u000db\\u009b\n");
        assert_eq!(escape_controls(text, false), "\\u001b[31ma\\u001b[2K\\u000db\u{9b}\n");
    }
}
