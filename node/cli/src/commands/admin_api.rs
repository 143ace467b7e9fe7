//! What the commands of the admin API share: the output of their results, and the files of their options.

use super::terminal::print_line;
use crate::cli::QueryArgs;
use crate::client::ReportResponse;
use portolan_config::text_file::read_text;
use portolan_process::error::CommandError;
use std::path::Path;

/// Prints a response as JSON or as the text of `render`. Unlike `print_report`, it adds no warnings.
///
/// # Errors
/// Fails if standard output is closed.
pub fn print_result<T>(
    query: &QueryArgs,
    response: &ReportResponse<T>,
    render: impl FnOnce(&T) -> String,
) -> Result<(), CommandError> {
    Ok(print_line(&if query.json { response.json.trim_end().to_owned() } else { render(&response.data) })?)
}

/// Prints the JSON or the lines of a report, and fails unless it is ok.
pub(crate) fn finish(query: &QueryArgs, json: &str, lines: &[String], is_ok: bool) -> Result<(), CommandError> {
    print_line(&if query.json { json.trim_end().to_owned() } else { lines.join("\n") })?;
    if is_ok { Ok(()) } else { Err(CommandError::NeedsAttention) }
}

/// Reads the text file of an option.
pub(crate) fn read_file(path: Option<&Path>) -> Result<Option<String>, CommandError> {
    path.map(|path| read_text(path).map_err(CommandError::file(path))).transpose()
}
