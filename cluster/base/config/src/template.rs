//! Go templates, from which Temporal's configuration is often generated. They are recognised, but never rendered.

/// Whether Temporal would run `text` through its template engine before reading it: a comment near the top asks for it.
pub(crate) fn is_marked(text: &str) -> bool {
    text[..text.floor_char_boundary(SEARCH_BYTES)].lines().any(|line| {
        let comment = line.trim_start().strip_prefix('#');
        comment.is_some_and(|comment| comment.trim_start_matches('#').trim_start().starts_with("enable-template"))
    })
}

/// The number of the first line with a template action.
pub(crate) fn first_line(text: &str) -> Option<usize> {
    let mut lines = text.lines().enumerate().filter(|(_, line)| !line.trim_start().starts_with('#'));
    lines.find(|(_, line)| has_action(line)).map(|(at, _)| at + 1)
}

/// Whether `text` has a template action. YAML itself never needs two opening braces in a row.
pub(crate) fn has_action(text: &str) -> bool {
    text.split_once("{{").is_some_and(|(_, rest)| rest.contains("}}"))
}

/// The problem text for a file that is not valid YAML because of a template action on this line.
pub(crate) fn unrendered(line: usize) -> String {
    format!(
        "is a template: line {line} has {{{{ ... }}}}, and templates are not rendered; render it first, for example with \
         dockerize, or put the values in their places"
    )
}

/// The problem text for a file whose comment asks for rendering.
pub(crate) const MARKED: &str = "this is a template (a comment near its top says enable-template), and templates are not \
                                 rendered; \
                                 render it first, and remove that comment from the result";

/// Temporal searches only this many bytes for the comment.
const SEARCH_BYTES: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions() {
        assert_eq!(first_line("# {{ a }}\na: 1\n{{- if .Env.A }}\nb: {{ .Env.B }}"), Some(3));
        for text in ["", "a: {b: {c: 1}}", "a: {{", "# {{ a }}"] {
            assert_eq!(first_line(text), None, "{text}");
        }
    }
}
