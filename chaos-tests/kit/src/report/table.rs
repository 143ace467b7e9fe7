//! Tables for a terminal.

use comfy_table::{CellAlignment, Row, Table, presets};
use std::ops::Range;

/// A table without lines. The columns in `numbers` are aligned to the right.
#[must_use]
pub fn plain(header: impl Into<Row>, numbers: Range<usize>) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(header);
    for column in table.column_iter_mut().skip(numbers.start).take(numbers.len()) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::plain;

    #[test]
    fn numbers_are_right_aligned() {
        let mut table = plain(["name", "size"], 1..2);
        table.add_row(["a", "1"]).add_row(["b", "100"]);
        let ends: Vec<usize> = table.trim_fmt().lines().map(str::len).collect();
        assert_eq!(ends.len(), 3);
        assert!(ends.iter().all(|end| *end == ends[0]), "{table}");
    }
}
