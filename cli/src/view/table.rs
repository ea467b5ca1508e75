//! Formats text for people: tables, and lists of labelled values. Both fit the terminal of standard output.

use crate::view::terminal::{Stream, Tone, width, wrap};
pub use dfs_core::unit::count;
use std::fmt::{self, Display};

/// A table is split before text gets narrower than this. It is the width of an IPv4 address with its port.
const TEXT_COLUMNS_MIN: usize = 21;
const LABEL_COLUMNS: usize = 10;

/// A text table with two spaces between columns. Columns whose heading begins with `>` are aligned to the right.
pub struct Table<const N: usize> {
    heading: [&'static str; N],
    rows: Vec<Vec<String>>,
    shows_heading: bool,
}

impl<const N: usize> Table<N> {
    pub fn new(heading: [&'static str; N]) -> Table<N> {
        Table { heading, rows: Vec::new(), shows_heading: true }
    }

    /// Omits the heading of the table. A long table is printed in pages, and only the first page has the heading.
    pub fn without_heading(self) -> Table<N> {
        Table { shows_heading: false, ..self }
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
    fn fitted(&self, room: usize) -> String {
        fit(&self.heading, &self.rows, self.shows_heading, room)
    }
}

/// Formats the table of a library like a [`Table`].
pub fn lay_out(heading: &[&'static str], rows: &[Vec<String>]) -> String {
    fit(heading, rows, true, Stream::Output.columns())
}

/// Formats the table with lines of at most `room` columns. Nothing is left out: long text continues on the next
/// line, and columns that still do not fit follow as another table, which repeats the first column.
fn fit(names: &[&'static str], rows: &[Vec<String>], shows_heading: bool, room: usize) -> String {
    let heading = names.iter().map(|name| name.trim_start_matches('>').to_owned()).collect::<Vec<_>>();
    let columns = (0..names.len()).map(|index| {
        let cells = rows.iter().chain([&heading]).map(|row| width(&row[index]));
        Column { index, width: cells.max().unwrap_or(0), is_number: names[index].starts_with('>') }
    });
    let parts = split(columns, room).into_iter().map(|mut columns| {
        let gap = narrow(&mut columns, room);
        let heading = shows_heading.then(|| lines(&heading, &columns, gap, |_| Some(Tone::Heading)));
        let rows = rows.iter().map(|row| lines(row, &columns, gap, |index| tone(names[index], &row[index])));
        heading.into_iter().chain(rows).collect::<String>()
    });
    parts.collect::<Vec<_>>().join("\n")
}

#[derive(Clone, Copy, Debug)]
struct Column {
    index: usize,
    width: usize,
    /// Numbers are aligned to the right, and never broken.
    is_number: bool,
}

impl Column {
    fn width_min(&self) -> usize {
        if self.is_number { self.width } else { self.width.min(TEXT_COLUMNS_MIN) }
    }
}

/// Distributes columns over as few tables as possible.
fn split(columns: impl Iterator<Item = Column>, room: usize) -> Vec<Vec<Column>> {
    let mut parts: Vec<Vec<Column>> = Vec::new();
    for column in columns {
        let used = |part: &[Column]| part.iter().map(|column| column.width_min() + 1).sum::<usize>();
        match parts.last_mut() {
            Some(part) if part.len() == 1 || used(part) + column.width_min() <= room => part.push(column),
            Some(part) => {
                let first = part[0];
                parts.push(vec![first, column]);
            }
            None => parts.push(vec![column]),
        }
    }
    parts
}

/// Narrows the widest text until the columns fit. Returns the number of spaces between them.
fn narrow(columns: &mut [Column], room: usize) -> usize {
    let gaps = columns.len() - 1;
    let gap = if columns.iter().map(Column::width_min).sum::<usize>() + 2 * gaps <= room { 2 } else { 1 };
    let excess = (columns.iter().map(|column| column.width).sum::<usize>() + gap * gaps).saturating_sub(room);
    for _ in 0..excess {
        let texts = columns.iter_mut().filter(|column| !column.is_number && column.width > 2);
        texts.max_by_key(|column| column.width).into_iter().for_each(|column| column.width -= 1);
    }
    gap
}

/// Formats one row. `tone` returns the colour of the cell with an index.
fn lines(row: &[String], columns: &[Column], gap: usize, tone: impl Fn(usize) -> Option<Tone>) -> String {
    let cells: Vec<Vec<String>> = columns.iter().map(|column| wrap(&row[column.index], column.width)).collect();
    let mut text = String::new();
    for number in 0..cells.iter().map(Vec::len).max().unwrap_or(0) {
        let mut line = String::new();
        for (cell, column) in cells.iter().zip(columns) {
            let piece = cell.get(number).map_or("", String::as_str);
            let padding = column.width.saturating_sub(width(piece));
            let before = if column.is_number { padding } else { 0 };
            let tone = tone(column.index).filter(|_| !piece.is_empty());
            line += &" ".repeat(before);
            line += &tone.map_or_else(|| piece.to_owned(), |tone| Stream::Output.paint(tone, piece));
            line += &" ".repeat(padding - before + gap);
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
        ("STATE" | "ROLE", _) if cell.starts_with("dead") || cell.ends_with("no response") => Some(Tone::Bad),
        ("STATE", _) if cell.starts_with("suspect") || cell == "stopped" => Some(Tone::Warning),
        _ => None,
    }
}

/// Formats a list of values, each after its label. Further lines of a value are indented.
pub fn labelled(values: impl IntoIterator<Item = (&'static str, String)>) -> String {
    let room = Stream::Output.columns().saturating_sub(LABEL_COLUMNS + 1);
    let entry = |(label, value): (&str, String)| {
        let lines: Vec<String> = value.split('\n').flat_map(|line| wrap(line, room)).collect();
        let label = Stream::Output.paint(Tone::Heading, format_args!("{label:<LABEL_COLUMNS$}"));
        format!("{label} {}\n", lines.join(&format!("\n{:LABEL_COLUMNS$} ", "")))
    };
    values.into_iter().map(entry).collect()
}

/// Returns a number of references, such as `2 older versions`.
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
        assert_eq!(
            table.fitted(36),
            "ID     SIZE  NAME\n 7  1.5 MiB  photos/2026/summer/\n             写真/cat.jpg\n"
        );
        assert!(table.fitted(30).starts_with("ID     SIZE\n 7  1.5 MiB\n\nID  NAME\n"));
        for room in 10..50 {
            assert!(table.fitted(room).lines().all(|line| width(line) <= room), "{}", table.fitted(room));
        }
    }

    #[test]
    fn further_lines_of_a_value_are_indented() {
        assert_eq!(labelled([("storage", "one\ntwo".to_owned())]), "storage    one\n           two\n");
    }
}
