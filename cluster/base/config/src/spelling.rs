//! Suggestions for misspelled keys.

/// The entry of `known` that differs from `name` only by a typo: a letter or two, or case.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let max_typos = (name.len() / 4).clamp(1, 2);
    let name = name.to_ascii_lowercase();
    let near = known.into_iter().filter(|known| known.len().abs_diff(name.len()) <= max_typos);
    let near = near.map(|known| (distance(name.as_bytes(), known.to_ascii_lowercase().as_bytes()), known));
    near.filter(|(distance, _)| *distance <= max_typos).min().map(|(_, known)| known)
}

/// The edit distance from `a` to `b`: insertions, deletions, substitutions and adjacent transpositions of bytes.
fn distance(a: &[u8], b: &[u8]) -> usize {
    // Each row has the distances from one prefix of `a` to all prefixes of `b`. The two previous rows are kept.
    let mut before = Vec::new();
    let mut last: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.iter().enumerate() {
        let mut row = vec![i + 1];
        for (j, y) in b.iter().enumerate() {
            let mut least = (last[j] + usize::from(x != y)).min(last[j + 1] + 1).min(row[j] + 1);
            if 0 < i && 0 < j && *x == b[j - 1] && a[i - 1] == *y {
                least = least.min(before[j - 1] + 1);
            }
            row.push(least);
        }
        before = std::mem::replace(&mut last, row);
    }
    last[b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slips() {
        let known = ["constraints", "value", "grpcPort", "tls", "frontend.rps", "limit.historySize.error"];
        for (name, meant) in [
            ("constraint", Some("constraints")),
            ("Constrains", Some("constraints")),
            ("vaule", Some("value")),
            ("grpcport", Some("grpcPort")),
            ("tsl", Some("tls")),
            ("frontend.rsp", Some("frontend.rps")),
            ("limit.histroySize.eror", Some("limit.historySize.error")),
            ("log", None),
            ("history.rps", None),
            ("", None),
            ("\u{e9}", None),
        ] {
            assert_eq!(nearest(name, known), meant, "{name}");
        }
    }
}
