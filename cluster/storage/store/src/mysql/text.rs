//! Translates the SQL shared by all databases into the dialect of MySQL and MariaDB.

use crate::table::{Value, Values};

/// Translate a statement and its values. The values are returned in placeholder order, repeated as often as they are
/// referenced.
pub(crate) fn translate(text: &str, values: Values) -> (String, Vec<Value>) {
    let values: Vec<Value> = values.into_iter().collect();
    let text = expand_row_comparisons(text).replace(" AS BIGINT)", " AS SIGNED)").replace(" AS BYTEA)", " AS BINARY)");
    let (mut translated, mut bound) = (String::with_capacity(text.len()), Vec::new());
    let mut parts = text.split('$');
    translated.push_str(parts.next().unwrap_or_default());
    for part in parts {
        let digits = part.find(|sign: char| !sign.is_ascii_digit()).unwrap_or(part.len());
        let number: usize = part[..digits].parse().expect("a placeholder has a number");
        bound.push(values[number - 1].clone());
        translated.push('?');
        translated.push_str(&part[digits..]);
    }
    (translated, bound)
}

/// Expand row-value comparisons: an index is used for `a > x OR (a = x AND b > y)`, but not for `(a, b) > (x, y)`.
fn expand_row_comparisons(text: &str) -> String {
    let mut text = text.to_owned();
    for sign in ['<', '>'] {
        let between = format!(") {sign} ($");
        while let Some(middle) = text.find(&between) {
            let begin = text[..middle].rfind('(').expect("a row begins");
            let end = middle + text[middle..].find("$").unwrap_or_default();
            let end = end + text[end..].find(')').expect("a row ends");
            let columns: Vec<&str> = text[begin + 1..middle].split(", ").collect();
            let placeholders: Vec<&str> = text[middle + between.len() - 1..end].split(", ").collect();
            assert_eq!(columns.len(), placeholders.len(), "compared row values have the same length");
            let apart = expand_comparison(&columns, &placeholders, sign);
            text.replace_range(begin..=end, &apart);
        }
    }
    text
}

fn expand_comparison(columns: &[&str], placeholders: &[&str], sign: char) -> String {
    match (columns, placeholders) {
        ([column, columns @ ..], [placeholder, placeholders @ ..]) if !columns.is_empty() => {
            let rest = expand_comparison(columns, placeholders, sign);
            format!("({column} {sign} {placeholder} OR ({column} = {placeholder} AND {rest}))")
        }
        _ => format!("{} {sign} {}", columns[0], placeholders[0]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements() {
        let check = |text: &str, expected: &str, bound: &[i64]| {
            let mut values = Values::default();
            values.add(1_i64).add(2_i64).add(3_i64);
            let (translated, values) = translate(text, values);
            let numbers = values.iter().map(|value| match value {
                Value::Integer(number) => *number,
                other => panic!("{other:?}"),
            });
            assert_eq!((translated.as_str(), numbers.collect::<Vec<_>>().as_slice()), (expected, bound));
        };
        check("SELECT a FROM t", "SELECT a FROM t", &[]);
        check("a = $2 AND b = $1 OR c = $2", "a = ? AND b = ? OR c = ?", &[2, 1, 2]);
        check("CAST(0 AS BIGINT), CAST(NULL AS BYTEA)", "CAST(0 AS SIGNED), CAST(NULL AS BINARY)", &[]);
        check(
            "x = $1 AND (n.a, n.b) > ($2, $3) LIMIT $1",
            "x = ? AND (n.a > ? OR (n.a = ? AND n.b > ?)) LIMIT ?",
            &[1, 2, 2, 3, 1],
        );
        check("(a, b, c) < ($1, $2, $3)", "(a < ? OR (a = ? AND (b < ? OR (b = ? AND c < ?))))", &[1, 1, 2, 2, 3]);
    }
}
