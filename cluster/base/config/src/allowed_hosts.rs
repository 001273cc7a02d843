//! `frontend.httpAllowedHosts` of the dynamic configuration: the host names under which the HTTP API may be called.

use std::fmt;

use replicator_types::namespace::workers::matches_pattern;

use crate::{report::Report, section::Section, text_list};

/// Host name patterns, in which `*` matches anything.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct AllowedHosts(Vec<String>);

impl AllowedHosts {
    /// Reads one entry. The inner `None` means that its constraints never apply here.
    pub(crate) fn read(entry: Section<'_>, report: &mut Report) -> Option<Option<Self>> {
        Some(text_list::read(entry, report)?.map(Self))
    }

    /// Whether a `Host` header matches one of the patterns, with or without its port.
    pub(crate) fn allow(&self, host: &str) -> bool {
        let name = host.rsplit_once(':').filter(|(_, port)| port.bytes().all(|byte| byte.is_ascii_digit()));
        let name = name.map_or(host, |(name, _)| name);
        self.0.iter().any(|pattern| matches_pattern(pattern, host) || matches_pattern(pattern, name))
    }
}

impl fmt::Display for AllowedHosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}]", self.0.join(", "))
    }
}

/// The dynamic configuration key.
pub(crate) const HOSTS: &str = "frontend.httpAllowedHosts";

#[cfg(test)]
mod tests {
    use crate::{Dynamic, report::without_lines};

    #[test]
    fn names_and_patterns() {
        let text = "Frontend.httpAllowedHosts: [{value: ['a.example:7243', '*.b.example', 'c*d*e']}]";
        let (dynamic, notices) = Dynamic::parse(text).expect("it reads");
        assert_eq!(notices, []);
        for host in ["a.example:7243", "x.b.example", "x.b.example:80", ".b.example", "cde", "c-d-d-e"] {
            assert!(dynamic.allows_host(host), "{host}");
        }
        for host in ["", "a.example", "a.example:80", "b.example", "x.b.example.c", "ce", "ced", "de"] {
            assert!(!dynamic.allows_host(host), "{host}");
        }
        assert!(Dynamic::default().allows_host("anything"));
        let nobody = Dynamic::parse("frontend.httpAllowedHosts: [{value: []}]").expect("it reads").0;
        assert!(!nobody.allows_host("a.example"));
        let change = &dynamic.changes(&nobody)[0];
        assert_eq!(change.before.as_deref(), Some("[a.example:7243, *.b.example, c*d*e]"));
    }

    #[test]
    fn what_is_wrong() {
        let check = |entry: &str, expected: &str| {
            let text = format!("frontend.httpAllowedHosts: [{{{entry}}}]");
            assert_eq!(without_lines(Dynamic::parse(&text)), expected, "{text}");
        };
        check("value: a", "! frontend.httpAllowedHosts[0].value: is text; a list of texts is required");
        check("", "! frontend.httpAllowedHosts[0].value: is missing; a list of texts is required");
        check(
            "value: [a], constraints: {namespace: a}",
            "~ frontend.httpAllowedHosts[0].constraints: has no effect: the setting is looked up without constraints",
        );
    }
}
