//! Formats text for people: tables, and lists of labelled values.

pub use dfs_core::unit::count;
use std::fmt::{self, Display};

/// A text table with two spaces between columns. Columns whose heading begins with `>` are aligned to the right.
pub struct Table<const N: usize> {
    heading: [&'static str; N],
    rows: Vec<[String; N]>,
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
        self.rows.push(cells.map(|cell| cell.to_string()));
    }
}

impl<const N: usize> Display for Table<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let heading = self.heading.map(|name| name.trim_start_matches('>').to_owned());
        let widths: [usize; N] = std::array::from_fn(|column| {
            let cells = self.rows.iter().chain([&heading]).map(|row| row[column].chars().count());
            cells.max().unwrap_or(0)
        });
        for row in self.shows_heading.then_some(&heading).into_iter().chain(&self.rows) {
            let mut line = String::new();
            for ((cell, width), name) in row.iter().zip(widths).zip(self.heading) {
                line += &if name.starts_with('>') { format!("{cell:>width$}  ") } else { format!("{cell:<width$}  ") };
            }
            writeln!(f, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

/// Formats a list of values, each after its label. Further lines of a value are indented.
pub fn labelled(values: impl IntoIterator<Item = (&'static str, String)>) -> String {
    let indented = |value: String| value.replace('\n', "\n           ");
    values.into_iter().map(|(label, value)| format!("{label:<10} {}\n", indented(value))).collect()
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
    fn further_lines_of_a_value_are_indented() {
        assert_eq!(labelled([("storage", "one\ntwo".to_owned())]), "storage    one\n           two\n");
    }
}
