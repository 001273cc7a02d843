//! Lets another package read a file format of its own, with the same messages. In such a file, an empty value is a problem.

use std::path::Path;

use crate::{
    file::{LoadError, load_as},
    report::Problem,
    yaml::{self, Node},
};
pub use crate::{policies::read_each as read_policies, report::Report, section::Section, spelling::nearest};

/// Parses YAML text. `read` takes the values out of it, and returns `None` only after it has reported a problem.
///
/// # Errors
///
/// Every problem in the text, in the order of their lines; never empty.
pub fn parse<T>(text: &str, read: impl FnOnce(Section<'_>, &mut Report) -> Option<T>) -> Result<T, Vec<Problem>> {
    let mut report = Report::default();
    let root = yaml::parse(text, &mut report).filter(|root| count_empty(root, "", &mut report) == 0);
    let value = root.as_ref().and_then(|root| read(Section::root(root, &mut report)?, &mut report));
    report.into_result(value).map(|(value, _)| value).map_err(|mut problems| {
        problems.sort_by_key(|problem| problem.line);
        problems
    })
}

/// Reads a file, and passes its text to `parse`.
///
/// # Errors
///
/// See [`LoadError`].
pub fn load<T>(path: &Path, parse: impl FnOnce(&str) -> Result<T, Vec<Problem>>) -> Result<T, LoadError> {
    load_as(path, |text| Ok((parse(text)?, Vec::new()))).map(|(value, _)| value)
}

/// Reports the empty values.
fn count_empty(node: &Node, path: &str, report: &mut Report) -> usize {
    match node {
        Node::Map(entries) => {
            entries.iter().map(|(key, value)| count_empty(value, &yaml::join(path, &key.name), report)).sum()
        }
        Node::List(items) => {
            items.iter().enumerate().map(|(at, item)| count_empty(item, &format!("{path}[{at}]"), report)).sum()
        }
        Node::Boolean(_) | Node::Integer(_) | Node::Fraction(_) => 0,
        Node::Text(text) if !text.trim().is_empty() => 0,
        Node::Null | Node::Text(_) => {
            report.problem(
                path.to_owned(),
                if path.is_empty() { "is empty" } else { "is empty; give it a value, or remove it" },
            );
            1
        }
    }
}
