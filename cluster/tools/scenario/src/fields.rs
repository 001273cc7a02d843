//! Takes typed values out of one map of the file.

use std::{ops::RangeInclusive, time::Duration};

use config::strict::{Report, Section, nearest};
use replicator_types::durations;

/// A map that is being read. A wrong value is reported and then treated as missing, so that reading goes on and finds
/// the other mistakes too.
pub(crate) struct Fields<'a, 'r> {
    pub(crate) section: Section<'a>,
    pub(crate) report: &'r mut Report,
}

impl<'a> Fields<'a, '_> {
    /// Reads a map, and reports the keys for which `read` has not asked.
    pub(crate) fn read<T>(section: Section<'a>, report: &mut Report, read: impl FnOnce(&mut Fields<'a, '_>) -> T) -> T {
        let mut fields = Fields { section, report };
        let value = read(&mut fields);
        fields.section.finish_strictly(fields.report);
        value
    }

    pub(crate) fn has(&mut self, key: &'a str) -> bool {
        self.section.has(key)
    }

    pub(crate) fn is_scalar(&mut self, key: &'a str) -> bool {
        self.section.scalar(key, &mut Report::default()).is_some()
    }

    /// The line of a key, or of the map if it lacks the key.
    pub(crate) fn line(&self, key: &str) -> u32 {
        self.report.line(&self.section.path(key)).unwrap_or(0)
    }

    /// An empty `key` stands for the map itself.
    pub(crate) fn problem(&mut self, key: &str, text: impl Into<String>) {
        self.report.problem(self.section.path(key).trim_end_matches('.').to_owned(), text);
    }

    pub(crate) fn require(&mut self, key: &'a str, example: &str) -> &mut Self {
        if !self.has(key) {
            self.problem(key, format!("is missing; for example: {key}: {example}"));
        }
        self
    }

    /// Which of these keys the map has. It must have exactly one.
    pub(crate) fn one_of(&mut self, keys: &[&'static str]) -> Option<&'static str> {
        let given = Vec::from_iter(keys.iter().copied().filter(|key| self.has(key)));
        match given[..] {
            [key] => return Some(key),
            [first, second, ..] => {
                self.problem(second, format!("cannot be combined with {first}; make it a step of its own"))
            }
            // The misspelled key is reported, with its suggestion.
            [] if self.section.names().any(|name| nearest(name, keys.iter().copied()).is_some()) => {}
            [] => self.problem("", format!("needs one of: {}", keys.join(", "))),
        }
        None
    }

    pub(crate) fn map<T>(&mut self, key: &'a str, read: impl FnOnce(&mut Fields<'a, '_>) -> T) -> Option<T> {
        let section = self.has(key).then(|| self.section.section(key, self.report))??;
        Some(Fields::read(section, self.report, read))
    }

    /// Reads each map of a list.
    pub(crate) fn maps<T>(&mut self, key: &'a str, mut read: impl FnMut(&mut Fields<'a, '_>) -> Option<T>) -> Vec<T> {
        let sections = self.section.sections(key, self.report).unwrap_or_default();
        sections.into_iter().filter_map(|section| Fields::read(section, self.report, &mut read)).collect()
    }

    /// Reads each entry of a map whose keys are names.
    pub(crate) fn entries<T>(
        &mut self,
        key: &'a str,
        mut read: impl FnMut(&mut Fields<'a, '_>, &'a str) -> Option<T>,
    ) -> Vec<T> {
        self.map(key, |map| map.section.names().filter_map(|name| read(map, name)).collect()).unwrap_or_default()
    }

    pub(crate) fn text(&mut self, key: &'a str) -> Option<String> {
        self.section.scalar(key, self.report).filter(|text| !text.is_empty())
    }

    /// The error of `parse` says what is required.
    pub(crate) fn parsed<T>(&mut self, key: &'a str, parse: impl FnOnce(&str) -> Result<T, String>) -> Option<T> {
        let text = self.text(key)?;
        parse(&text).map_err(|advice| self.problem(key, format!("is {text:?}; {advice}"))).ok()
    }

    /// `None` if the list is missing or wrong.
    pub(crate) fn list<T>(&mut self, key: &'a str, parse: impl Fn(&str) -> Result<T, String>) -> Option<Vec<T>> {
        let texts = self.has(key).then(|| self.section.texts(key, self.report))??;
        let mut parse = |text| parse(text).map_err(|advice| self.problem(key, format!("has {text:?}; {advice}"))).ok();
        texts.iter().map(|(_, text)| parse(text)).collect()
    }

    pub(crate) fn flag(&mut self, key: &'a str) -> bool {
        self.section.boolean(key, self.report).unwrap_or_default()
    }

    pub(crate) fn number(&mut self, key: &'a str, allowed: RangeInclusive<u64>) -> Option<u64> {
        let advice = || format!("a whole number from {} to {} is required", allowed.start(), allowed.end());
        self.parsed(key, |text| text.parse().ok().filter(|number| allowed.contains(number)).ok_or_else(advice))
    }

    pub(crate) fn duration(&mut self, key: &'a str) -> Option<Duration> {
        self.parsed(key, duration)
    }
}

pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let time = durations::parse_key(text.trim()).filter(|time| *time <= Duration::from_secs(3_600));
    time.ok_or_else(|| "a duration up to 1h is required, with its unit: 500ms, 10s, 2m".into())
}

/// Checks that a name is one of those that are known.
pub(crate) fn choose<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Result<String, String> {
    let known = Vec::from_iter(known);
    match nearest(name, known.iter().copied()) {
        _ if known.contains(&name) => Ok(name.to_owned()),
        // Any letter is one typo away from any other.
        Some(meant) if 1 < name.len() => Err(format!("is {meant} meant?")),
        _ => Err(format!("allowed are: {}", known.join(", "))),
    }
}

/// The value that has a name in a table of names.
pub(crate) fn named<T: Copy>(text: &str, names: &[(&str, T)]) -> Result<T, String> {
    let name = choose(text, names.iter().map(|(name, _)| *name))?;
    Ok(names.iter().find(|(known, _)| *known == name).expect("it was chosen from them").1)
}

/// The name of a value in a table of names.
pub(crate) fn name_of<T: Copy + PartialEq>(value: T, names: &[(&'static str, T)]) -> &'static str {
    names.iter().find(|(_, known)| *known == value).expect("each has a name").0
}
