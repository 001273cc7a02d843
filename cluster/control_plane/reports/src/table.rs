//! Text tables whose columns fit their content.

use std::fmt;

/// A header and rows, all with the same number of cells.
pub struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Create a table with no rows.
    pub fn new(header: &[&str]) -> Self {
        Self { rows: vec![header.iter().map(|name| (*name).to_owned()).collect()] }
    }

    /// Add a row.
    pub fn row<const N: usize>(&mut self, cells: [String; N]) {
        assert_eq!(cells.len(), self.rows[0].len(), "a row must have as many cells as the header");
        self.rows.push(cells.into());
    }
}

impl fmt::Display for Table {
    /// Two spaces between columns, none at the end of a line.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = |column: usize| self.rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        let widths: Vec<_> = (0..self.rows[0].len()).map(width).collect();
        for row in &self.rows {
            let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}"));
            writeln!(f, "{}", cells.collect::<Vec<_>>().join("  ").trim_end())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned() {
        let mut table = Table::new(&["NAME", "N"]);
        table.row(["größer".into(), "1".into()]);
        table.row(["a".into(), String::new()]);
        assert_eq!(table.to_string(), "NAME    N\ngrößer  1\na\n");
    }
}
