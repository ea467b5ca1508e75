//! Tables of results. The caller supplies the layout, which depends on its terminal.

use std::fmt::{self, Display};

/// A function that formats a table's heading and rows as text.
///
/// A heading that begins with `>` marks a numeric column.
pub type LayOut = fn(&[&'static str], &[Vec<String>]) -> String;

/// A table with `N` columns.
pub struct Table<const N: usize> {
    lay_out: LayOut,
    heading: [&'static str; N],
    rows: Vec<Vec<String>>,
}

impl<const N: usize> Table<N> {
    pub fn new(lay_out: LayOut, heading: [&'static str; N]) -> Table<N> {
        Table { lay_out, heading, rows: Vec::new() }
    }

    pub fn row(&mut self, cells: [&dyn Display; N]) {
        self.rows.push(cells.iter().map(ToString::to_string).collect());
    }
}

impl<const N: usize> Display for Table<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&(self.lay_out)(&self.heading, &self.rows))
    }
}

/// A [`LayOut`] for tests, which separates the cells with two spaces.
#[cfg(test)]
pub fn plain(heading: &[&'static str], rows: &[Vec<String>]) -> String {
    let heading = heading.iter().map(|name| name.trim_start_matches('>').to_owned()).collect();
    std::iter::once(&heading).chain(rows).map(|row| row.join("  ") + "\n").collect()
}
