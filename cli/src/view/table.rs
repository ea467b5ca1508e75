//! Formats tables and lists of labelled values to fit the terminal of standard output.

use crate::view::terminal::{Stream, Tone, width, wrap};
pub use dfs_core::types::unit::count;
use std::fmt::{self, Display};

/// Minimum width of a wrapped text column. A table is split rather than made narrower.
///
/// This is the width of an IPv4 address with its port.
const TEXT_COLUMNS_MIN: usize = 21;
/// Width of the labels in [`labelled`].
const LABEL_COLUMNS: usize = 10;

/// A text table with two spaces between columns.
///
/// A column whose heading begins with `>` is right-aligned.
pub struct Table<const N: usize> {
    heading: [&'static str; N],
    rows: Vec<Vec<String>>,
    heading_row: Heading,
}

impl<const N: usize> Table<N> {
    pub fn new(heading: [&'static str; N]) -> Table<N> {
        Table { heading, rows: Vec::new(), heading_row: Heading::Shown }
    }

    /// Omits the heading, for the second and later pages of a long table.
    pub fn without_heading(self) -> Table<N> {
        Table { heading_row: Heading::Hidden, ..self }
    }

    pub fn row(&mut self, cells: [&dyn Display; N]) {
        self.rows.push(cells.iter().map(ToString::to_string).collect());
    }
}

impl<const N: usize> Display for Table<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.fitted(Stream::Output.columns()))
    }
}

impl<const N: usize> Table<N> {
    /// Formats the table so that no line is wider than `line_width`.
    fn fitted(&self, line_width: usize) -> String {
        fit(&self.heading, &self.rows, self.heading_row, line_width)
    }
}

/// Formats a heading and rows as a table that fits the terminal. Library crates take this as a
/// callback.
pub fn lay_out(heading: &[&'static str], rows: &[Vec<String>]) -> String {
    fit(heading, rows, Heading::Shown, Stream::Output.columns())
}

/// Whether a table starts with its heading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Heading {
    Shown,
    Hidden,
}

/// Formats a table whose lines are at most `line_width` wide.
///
/// Nothing is cut off. Long text wraps, and columns that still do not fit move to another table,
/// which repeats the first column.
fn fit(
    names: &[&'static str],
    rows: &[Vec<String>],
    heading_row: Heading,
    line_width: usize,
) -> String {
    // A leading `>` in a column's name marks a right-aligned column of numbers.
    let heading =
        names.iter().map(|name| name.trim_start_matches('>').to_owned()).collect::<Vec<_>>();
    let columns = (0..names.len()).map(|index| {
        let cell_widths = rows.iter().chain([&heading]).map(|row| width(&row[index]));
        Column {
            index,
            width: cell_widths.max().unwrap_or(0),
            is_number: names[index].starts_with('>'),
        }
    });

    let mut tables = Vec::new();
    for mut columns in split(columns, line_width) {
        let gap = narrow(&mut columns, line_width);

        let mut text = String::new();
        if heading_row == Heading::Shown {
            text += &format_row(&heading, &columns, gap, |_| Some(Tone::Heading));
        }
        for row in rows {
            text += &format_row(row, &columns, gap, |index| tone(names[index], &row[index]));
        }
        tables.push(text);
    }

    tables.join("\n")
}

#[derive(Clone, Copy, Debug)]
struct Column {
    /// The position of this column's cell in each row.
    index: usize,
    width: usize,
    /// True for a column of numbers, which is right-aligned and never wrapped.
    is_number: bool,
}

impl Column {
    fn width_min(&self) -> usize {
        if self.is_number { self.width } else { self.width.min(TEXT_COLUMNS_MIN) }
    }
}

/// Distributes the columns over as few tables as possible. Each begins with the first column.
fn split(columns: impl Iterator<Item = Column>, line_width: usize) -> Vec<Vec<Column>> {
    // Each column needs its minimum width and a gap of one space.
    let used_width =
        |table: &[Column]| table.iter().map(|column| column.width_min() + 1).sum::<usize>();

    let mut tables: Vec<Vec<Column>> = Vec::new();
    for column in columns {
        match tables.last_mut() {
            // A table always takes a second column, even one that does not fit.
            Some(table)
                if table.len() == 1 || used_width(table) + column.width_min() <= line_width =>
            {
                table.push(column)
            }
            Some(table) => {
                let first_column = table[0];
                tables.push(vec![first_column, column]);
            }
            None => tables.push(vec![column]),
        }
    }
    tables
}

/// Narrows the widest text columns until the table fits. Returns the gap between columns.
fn narrow(columns: &mut [Column], line_width: usize) -> usize {
    // Use a gap of two spaces if it fits, and of one otherwise.
    let gap_count = columns.len() - 1;
    let content_width_min: usize = columns.iter().map(Column::width_min).sum();
    let gap = if content_width_min + 2 * gap_count <= line_width { 2 } else { 1 };

    let content_width: usize = columns.iter().map(|column| column.width).sum();
    let excess = (content_width + gap * gap_count).saturating_sub(line_width);
    // Take one character at a time from the widest text column. Keep two, for one wide character.
    for _ in 0..excess {
        let text_columns =
            columns.iter_mut().filter(|column| !column.is_number && column.width > 2);
        if let Some(widest) = text_columns.max_by_key(|column| column.width) {
            widest.width -= 1;
        }
    }

    gap
}

/// Formats one row, which takes several lines if a cell wraps.
///
/// `tone` maps a cell's index to its colour.
fn format_row(
    row: &[String],
    columns: &[Column],
    gap: usize,
    tone: impl Fn(usize) -> Option<Tone>,
) -> String {
    let cells: Vec<Vec<String>> =
        columns.iter().map(|column| wrap(&row[column.index], column.width)).collect();
    let line_count = cells.iter().map(Vec::len).max().unwrap_or(0);

    let mut text = String::new();
    for line_index in 0..line_count {
        let mut line = String::new();
        for (cell, column) in cells.iter().zip(columns) {
            let piece = cell.get(line_index).map_or("", String::as_str);
            let padding = column.width.saturating_sub(width(piece));
            let left_padding = if column.is_number { padding } else { 0 };

            line += &" ".repeat(left_padding);
            match tone(column.index) {
                Some(tone) if !piece.is_empty() => line += &Stream::Output.paint(tone, piece),
                _ => line += piece,
            }
            line += &" ".repeat(padding - left_padding + gap);
        }

        text += line.trim_end();
        text.push('\n');
    }
    text
}

/// Returns the colour of a cell. States and directories look the same in all tables.
fn tone(heading: &str, cell: &str) -> Option<Tone> {
    match (heading, cell) {
        ("NAME", _) if cell.ends_with('/') => Some(Tone::Directory),
        ("STATE" | "ROLE", "alive" | "running" | "leader" | "follower") => Some(Tone::Good),
        ("STATE" | "ROLE", _) if cell.starts_with("dead") || cell.ends_with("no response") => {
            Some(Tone::Bad)
        }
        ("STATE", _) if cell.starts_with("suspect") || cell == "stopped" => Some(Tone::Warning),
        _ => None,
    }
}

/// Formats a list of values, each after its label. Further lines of a value are indented.
pub fn labelled(values: impl IntoIterator<Item = (&'static str, String)>) -> String {
    let value_width = Stream::Output.columns().saturating_sub(LABEL_COLUMNS + 1);
    let entry = |(label, value): (&str, String)| {
        let lines: Vec<String> =
            value.split('\n').flat_map(|line| wrap(line, value_width)).collect();
        let label = Stream::Output.paint(Tone::Heading, format_args!("{label:<LABEL_COLUMNS$}"));
        format!("{label} {}\n", lines.join(&format!("\n{:LABEL_COLUMNS$} ", "")))
    };

    values.into_iter().map(entry).collect()
}

/// Formats a number with the noun for `kind`, such as `2 older versions` or `1 file`.
pub fn counted(kind: dfs_core::wire::metadata::ReferenceKind, number: u64) -> String {
    let (one, several) = kind.words();
    count(number, one, several)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new(["NAME", ">SIZE", "STATE"]);
        table.row([&"größer", &"7 B", &""]);
        table.row([&"b", &"1.5 MiB", &"alive"]);

        let shown = table.to_string();
        assert_eq!(shown, "NAME       SIZE  STATE\ngrößer      7 B\nb       1.5 MiB  alive\n");
        assert_eq!(table.without_heading().to_string().lines().count(), 2);
    }

    #[test]
    fn wide_characters_take_two_columns() {
        let mut table = Table::new(["NAME", ">SIZE"]);
        table.row([&"写真集", &1]);
        table.row([&"e\u{301}", &2]);
        assert_eq!(table.to_string(), "NAME    SIZE\n写真集     1\ne\u{301}          2\n");
    }

    #[test]
    fn a_table_fits_the_terminal_and_loses_nothing() {
        let mut table = Table::new([">ID", ">SIZE", "NAME"]);
        table.row([&7, &"1.5 MiB", &"photos/2026/summer/写真/cat.jpg"]);

        // At a width of 36 the name wraps. At 30 it moves to a second table, which repeats the ID.
        assert_eq!(
            table.fitted(36),
            "ID     SIZE  NAME\n 7  1.5 MiB  photos/2026/summer/\n             写真/cat.jpg\n"
        );
        assert!(table.fitted(30).starts_with("ID     SIZE\n 7  1.5 MiB\n\nID  NAME\n"));

        for line_width in 10..50 {
            assert!(
                table.fitted(line_width).lines().all(|line| width(line) <= line_width),
                "{}",
                table.fitted(line_width)
            );
        }
    }

    #[test]
    fn further_lines_of_a_value_are_indented() {
        assert_eq!(
            labelled([("storage", "one\ntwo".to_owned())]),
            "storage    one\n           two\n"
        );
    }
}
