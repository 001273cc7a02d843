//! Suggestions for misspelled keys.

/// The entry of `known` that differs from `name` only by a typo: a letter or two, or case.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let max_typos = (name.len() / 4).clamp(1, 2);
    let name = name.to_ascii_lowercase();
    let near = known.into_iter().filter(|known| known.len().abs_diff(name.len()) <= max_typos);
    let near = near.map(|known| (strsim::osa_distance(&name, &known.to_ascii_lowercase()), known));
    near.filter(|(distance, _)| *distance <= max_typos).min().map(|(_, known)| known)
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
