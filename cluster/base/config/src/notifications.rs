//! `global.notifications`: the targets that are notified of failovers.

use std::path::PathBuf;

use crate::{report::Report, section::Section};

/// A target of notifications.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum NotificationTarget {
    /// A webhook to which messages are posted.
    Url {
        /// The webhook's URL.
        url: String,
        /// The file with the secret that signs messages, if they are signed.
        secret: Option<PathBuf>,
    },
    /// A command that is run for each message, with its arguments.
    Command(Vec<String>),
}

impl NotificationTarget {
    /// Read the list at `notifications`.
    pub(crate) fn read_all(global: &mut Section<'_>, report: &mut Report) -> Option<Vec<Self>> {
        let sections = global.sections("notifications", report)?;
        let all: Vec<_> = sections.into_iter().map(|section| Self::read(section, report)).collect();
        all.into_iter().collect()
    }

    fn read(mut section: Section<'_>, report: &mut Report) -> Option<Self> {
        let (url, secret) = (section.text("url", report), section.text("secretFile", report));
        let command = section.texts("command", report);
        let (whole, path) = (section.path("url"), section.path("secretFile"));
        section.finish_strictly(report);
        let (url, secret, command) = (url?, secret?, command?);
        let command: Vec<String> = command.into_iter().map(|(_, word)| word).collect();
        match (url.is_empty(), command.is_empty()) {
            (true, true) | (false, false) => {
                report.problem(whole, "is required, or command; not both");
                None
            }
            (true, false) if secret.is_empty() => Some(Self::Command(command)),
            (true, false) => {
                report.problem(path, "is only for a url; a command needs no signature");
                None
            }
            (false, true)
                if ["http://", "https://"].iter().any(|scheme| url.len() > scheme.len() && url.starts_with(scheme)) =>
            {
                Some(Self::Url { url, secret: Some(secret).filter(|secret| !secret.is_empty()).map(PathBuf::from) })
            }
            (false, true) => {
                // The URL of a webhook often is its secret.
                report.problem(whole, "is not a URL that begins with http:// or https://");
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::section::tests::read;

    fn targets(text: &str) -> (Option<Vec<NotificationTarget>>, Vec<String>) {
        read("global", text, |mut global, report| NotificationTarget::read_all(&mut global, report))
    }

    #[test]
    fn webhooks_and_commands() {
        assert_eq!(targets(""), (Some(vec![]), vec![]));
        let text = "notifications: [{url: 'https://hooks.example/m', secretFile: hook.secret}, {command: [page, now]}]";
        let url = NotificationTarget::Url { url: "https://hooks.example/m".into(), secret: Some("hook.secret".into()) };
        let command = NotificationTarget::Command(vec!["page".into(), "now".into()]);
        assert_eq!(targets(text), (Some(vec![url, command]), vec![]));
    }

    #[test]
    fn mistakes() {
        let check = |text: &str, expected: &str| assert_eq!(targets(text).1, [expected], "{text}");
        let either = "! global.notifications[0].url: is required, or command; not both";
        check("notifications: [{}]", either);
        check("notifications: [{url: 'http://a', command: [b]}]", either);
        let wrong = "! global.notifications[0].url: is not a URL that begins with http:// or https://";
        check("notifications: [{url: a.example}]", wrong);
        let secret = "! global.notifications[0].secretFile: is only for a url; a command needs no signature";
        check("notifications: [{command: [b], secretFile: c}]", secret);
        check("notifications: 1", "! global.notifications: is a whole number; a list of sections is required");
    }
}
