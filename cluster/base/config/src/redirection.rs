//! `dcRedirectionPolicy`: which calls a cluster forwards to the namespace's active cluster.

use crate::{report::Report, section::Section};

/// Which calls are forwarded to the active cluster when a namespace is active elsewhere.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Redirection {
    /// None: `noop`, the default.
    Noop,
    /// Calls that start, signal, query and end executions: `selected-apis-forwarding`.
    SelectedApis,
    /// Those calls, and also polls, completions and reads: `all-apis-forwarding`.
    AllApis,
}

impl Redirection {
    /// The policy's name in the configuration.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        POLICIES.iter().find(|(_, policy)| *policy == self).map_or("", |(name, _)| name)
    }

    pub(crate) fn read(mut redirection: Section<'_>, report: &mut Report) -> Option<Self> {
        let policy = redirection.choice("policy", &POLICIES, report);
        redirection.finish(report);
        policy
    }
}

const POLICIES: [(&str, Redirection); 3] = [
    ("noop", Redirection::Noop),
    ("selected-apis-forwarding", Redirection::SelectedApis),
    ("all-apis-forwarding", Redirection::AllApis),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::section::tests::read;

    #[test]
    fn policies() {
        let check = |text, expected| {
            assert_eq!(read("dcRedirectionPolicy", text, Redirection::read), (Some(expected), vec![]));
        };
        check("", Redirection::Noop);
        check("policy: ''", Redirection::Noop);
        check("policy: noop", Redirection::Noop);
        check("policy: selected-apis-forwarding", Redirection::SelectedApis);
        check("policy: all-apis-forwarding", Redirection::AllApis);
    }

    #[test]
    fn anything_else_is_a_problem() {
        for policy in ["Noop", "selected-apis-forwarding-v2", "all"] {
            let (redirection, lines) = read("dcRedirectionPolicy", &format!("policy: {policy}"), Redirection::read);
            let allowed = "noop, selected-apis-forwarding, all-apis-forwarding";
            assert_eq!(redirection, None);
            assert_eq!(lines, [format!("! dcRedirectionPolicy.policy: is \"{policy}\"; allowed are: {allowed}")]);
        }
    }
}
