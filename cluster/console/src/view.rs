//! What a page shows, and how it looks.

use askama::Template;
use tonic::Status;

/// The middle of a page.
pub(super) struct View {
    pub(super) title: String,
    /// What stays while the rest is replaced: fields that somebody may be typing in.
    pub(super) top: String,
    pub(super) body: String,
    /// Whether the browser gets it again whenever it has changed.
    pub(super) is_live: bool,
}

impl View {
    /// One that is shown once.
    pub(super) fn still(title: impl Into<String>, body: &impl Template) -> Result<Self, Status> {
        Ok(Self { title: title.into(), top: String::new(), body: render(body)?, is_live: false })
    }

    /// One that changes by itself.
    pub(super) fn live(title: impl Into<String>, body: &impl Template) -> Result<Self, Status> {
        Ok(Self { is_live: true, ..Self::still(title, body)? })
    }

    /// The whole page.
    pub(super) fn page(&self) -> String {
        let Self { title, top, body, is_live } = self;
        let layout = Layout { title, top, body, is_live: *is_live, links: &LINKS };
        layout.render().expect("the template writes plain data")
    }
}

/// A template as text.
pub(super) fn render(template: &impl Template) -> Result<String, Status> {
    template.render().map_err(|error| Status::internal(format!("the page cannot be written: {error}")))
}

#[derive(Template)]
#[template(path = "layout.html")]
struct Layout<'a> {
    title: &'a str,
    top: &'a str,
    body: &'a str,
    is_live: bool,
    links: &'a [(&'static str, &'static str)],
}

const LINKS: [(&str, &str); 5] = [
    ("/console", "Namespaces"),
    ("/console/quarantine", "Quarantine"),
    ("/console/drills", "Drills"),
    ("/console/journal", "Journal"),
    ("/console/hosts", "Hosts"),
];
