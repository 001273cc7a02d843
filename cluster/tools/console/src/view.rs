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
    pub(super) fn page(&self, frame: &Frame) -> String {
        let Self { title, top, body, is_live } = self;
        let layout = Layout { title, top, body, is_live: *is_live, frame };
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
    frame: &'a Frame,
}

/// What the layout says around a page.
#[derive(Default)]
pub(super) struct Frame {
    /// The cluster that serves the page; `None` if the user may not ask for its name.
    pub(super) cluster: Option<String>,
    /// The path segments after `/console`.
    pub(super) path: Vec<String>,
}

impl Frame {
    /// The value of `aria-current` for a link of the header: the page itself, a page below it, or neither.
    fn relation(&self, link: &str) -> &'static str {
        let section = match self.path.first().map_or("", String::as_str) {
            "namespaces" | "clusters" => "",
            "drill-plan" => "drills",
            section => section,
        };
        match link.trim_start_matches('/') {
            link if link == self.path.join("/") => "page",
            link if link == section => "true",
            _ => "false",
        }
    }

    /// The namespace whose page leads to this page.
    fn namespace(&self) -> Option<&str> {
        match &self.path[..] {
            [section, name, _, ..] if section == "namespaces" => Some(name),
            _ => None,
        }
    }
}

/// The groups of the header's links: the path below `/console`, and the label.
const LINKS: [(&str, [(&str, &str); 3]); 3] = [
    ("Monitor", [("", "Overview"), ("/charts", "Charts"), ("/usage", "Usage")]),
    ("Failover", [("/doctor", "Doctor"), ("/drills", "Drills"), ("/journal", "Journal")]),
    ("Maintain", [("/migrations", "Migrations"), ("/quarantine", "Quarantine"), ("/hosts", "Processes")]),
];
