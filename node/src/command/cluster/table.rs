//! Tables for a terminal, whose columns are as wide as their content.

use super::{MEMBERS_MAX, plain};

/// A longer cell shifts the rest of its row, instead of widening all rows.
const COLUMN_WIDTH_MAX: usize = 40;

/// A column, with its title.
#[derive(Copy, Clone)]
pub(in crate::command) enum Column {
    Left(&'static str),
    Right(&'static str),
}

/// The titles, and at most [`MEMBERS_MAX`] rows. Control characters in cells become spaces.
pub(in crate::command) fn lines<const N: usize>(columns: [Column; N], rows: &[[String; N]]) -> Vec<String> {
    let titles = columns.map(|(Column::Left(title) | Column::Right(title))| title.to_owned());
    let shown: Vec<&[String; N]> = [&titles].into_iter().chain(rows.iter().take(MEMBERS_MAX)).collect();
    let widest = |column: usize| shown.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: [usize; N] = std::array::from_fn(|column| widest(column).min(COLUMN_WIDTH_MAX));
    let mut lines = Vec::new();
    for row in &shown {
        let cells = row.iter().zip(columns).zip(widths).map(|((cell, column), width)| match column {
            Column::Left(_) => format!("{cell:<width$}"),
            Column::Right(_) => format!("{cell:>width$}"),
        });
        lines.push(plain(cells.collect::<Vec<_>>().join("  ").trim_end()));
    }
    if rows.len() > MEMBERS_MAX {
        lines.push(format!("and {} more, which --json lists", rows.len() - MEMBERS_MAX));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: [Column; 2] = [Column::Left("KEY"), Column::Right("CALLS")];

    #[test]
    fn columns_line_up_and_cells_cannot_control_the_terminal() {
        let rows = [["Zoë", "7"], ["\x1b[2J\n", "1234567"]].map(|row| row.map(String::from));
        assert_eq!(lines(COLUMNS, &rows), ["KEY      CALLS", "Zoë          7", " [2J   1234567"]);
    }

    #[test]
    fn a_long_table_says_how_many_rows_it_leaves_out() {
        let rows = vec![["a", "1"].map(String::from); MEMBERS_MAX + 2];
        assert_eq!(lines(COLUMNS, &rows)[MEMBERS_MAX + 1..], ["and 2 more, which --json lists"]);
    }
}
