//! Page content and layout.

use askama::Template;
use tonic::Status;

/// The content of a page, without the layout.
pub(super) struct View {
    pub(super) title: String,
    /// Content that is kept when the body is refreshed, such as input fields that the user may be typing in.
    pub(super) top: String,
    pub(super) body: String,
    /// Whether the body is pushed to the browser whenever it changes.
    pub(super) is_live: bool,
}

impl View {
    /// A view that is rendered once.
    pub(super) fn fixed(title: impl Into<String>, body: &impl Template) -> Result<Self, Status> {
        Ok(Self { title: title.into(), top: String::new(), body: render(body)?, is_live: false })
    }

    /// A view that refreshes automatically.
    pub(super) fn live(title: impl Into<String>, body: &impl Template) -> Result<Self, Status> {
        Ok(Self { is_live: true, ..Self::fixed(title, body)? })
    }

    /// Render the complete page.
    pub(super) fn page(&self) -> String {
        let Self { title, top, body, is_live } = self;
        let layout = Layout { title, top, body, is_live: *is_live, links: &LINKS };
        layout.render().expect("the template renders plain data")
    }
}

/// How well something is. Pages show a symbol and a word with the colour.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Level {
    Good,
    Warning,
    Critical,
}

impl Level {
    /// The CSS class.
    pub(super) fn class(self) -> &'static str {
        ["good", "warn", "bad"][self as usize]
    }

    pub(super) fn symbol(self) -> &'static str {
        ["✓", "▲", "✕"][self as usize]
    }
}

/// Render a template.
pub(super) fn render(template: &impl Template) -> Result<String, Status> {
    template.render().map_err(|error| Status::internal(format!("cannot render the page: {error}")))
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

const LINKS: [(&str, &str); 9] = [
    ("/console", "Overview"),
    ("/console/charts", "Charts"),
    ("/console/usage", "Usage"),
    ("/console/doctor", "Doctor"),
    ("/console/drills", "Drills"),
    ("/console/migrations", "Migrations"),
    ("/console/quarantine", "Quarantine"),
    ("/console/journal", "Journal"),
    ("/console/hosts", "Processes"),
];
