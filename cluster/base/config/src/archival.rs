//! `archival` and `namespaceDefaults.archival`: where closed runs may be archived.

use crate::{report::Report, section::Section};

/// The two archives of a cluster.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Archival {
    /// The history archive; `None` if disabled.
    pub history: Option<Archive>,
    /// The visibility archive; `None` if disabled.
    pub visibility: Option<Archive>,
}

/// An enabled archive. It has at least one provider.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Archive {
    /// Whether API calls may read from the archive.
    pub is_readable: bool,
    /// The settings for `file://`, if that scheme is allowed.
    pub filestore: Option<Filestore>,
    /// The settings for `s3://`, if that scheme is allowed.
    pub s3: Option<S3>,
    /// The credentials file for `gs://`, if that scheme is allowed. If empty, credentials come from the environment.
    pub gs: Option<String>,
    /// Whether the archive is enabled by default for new namespaces.
    pub is_default: bool,
    /// The URI for namespaces that specify none.
    pub default_uri: String,
}

/// The permissions with which an archive is created. The umask applies too.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Filestore {
    /// Of each file.
    pub file_mode: u32,
    /// Of the folder of a namespace, and of the folders that are created above it.
    pub folder_mode: u32,
}

impl Default for Filestore {
    fn default() -> Self {
        Self { file_mode: 0o600, folder_mode: 0o700 }
    }
}

/// S3 connection settings. Credentials come from the environment.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct S3 {
    /// The region.
    pub region: String,
    /// The URL of the server; empty for AWS.
    pub endpoint: String,
    /// Whether the bucket is addressed in the path (path style), even on AWS.
    pub is_path_style: bool,
}

impl Archival {
    pub(crate) fn read(root: &mut Section<'_>, report: &mut Report) -> Option<Self> {
        let (mut archival, mut namespaces) =
            root.section("archival", report).zip(root.section("namespaceDefaults", report))?;
        let mut defaults = namespaces.section("archival", report)?;
        let [history, visibility] = ["history", "visibility"]
            .map(|key| Archive::read(archival.section(key, report)?, defaults.section(key, report)?, report));
        for section in [archival, defaults, namespaces] {
            section.finish(report);
        }
        Some(Self { history: history?, visibility: visibility? })
    }
}

impl Archive {
    /// The allowed URI prefixes.
    #[must_use]
    pub fn schemes(&self) -> Vec<String> {
        let all = [("file:///", self.filestore.is_some()), ("s3://", self.s3.is_some()), ("gs://", self.gs.is_some())];
        all.into_iter().filter(|(_, is_allowed)| *is_allowed).map(|(scheme, _)| scheme.to_owned()).collect()
    }

    fn read(mut section: Section<'_>, mut defaults: Section<'_>, report: &mut Report) -> Option<Option<Self>> {
        if !section.choice_ignoring_case("state", &STATES, report)? {
            return Some(None);
        }
        let mut archive = Self {
            is_readable: section.boolean("enableRead", report)?,
            is_default: defaults.choice_ignoring_case("state", &STATES, report)?,
            default_uri: defaults.text("URI", report)?,
            ..Self::default()
        };
        let mut providers = section.section("provider", report)?;
        for name in providers.names().filter(|name| ["filestore", "s3store", "gstorage"].contains(name)) {
            let mut provider = providers.section(name, report)?;
            match name {
                "filestore" => archive.filestore = Some(Filestore::read(&mut provider, report)?),
                "s3store" => archive.s3 = Some(S3::read(&mut provider, report)?),
                _ => archive.gs = provider.text("credentialsPath", report),
            }
            provider.finish(report);
        }
        let (schemes, uri) = (archive.schemes(), &archive.default_uri);
        if schemes.is_empty() {
            report.problem(section.path("provider"), "is missing; filestore, s3store or gstorage is required");
        } else if (archive.is_default || !uri.is_empty()) && !schemes.iter().any(|scheme| uri.starts_with(scheme)) {
            report.problem(
                defaults.path("URI"),
                format!("is {uri:?}; one that begins with {} is required", schemes.join(" or ")),
            );
        }
        providers.finish(report);
        section.finish(report);
        defaults.finish(report);
        Some(Some(archive))
    }
}

impl Filestore {
    fn read(section: &mut Section<'_>, report: &mut Report) -> Option<Self> {
        let mut mode = |key, default| {
            let text = section.text(key, report)?;
            let mode = u32::from_str_radix(&text, 8).ok().filter(|mode| mode & default == default && *mode <= 0o777);
            if mode.is_none() && !text.is_empty() {
                let problem = format!("is {text:?}; an octal mode from \"0{default:o}\" to \"0777\" is required");
                report.problem(section.path(key), problem);
                return None;
            }
            mode.or(Some(default))
        };
        let Self { file_mode, folder_mode } = Self::default();
        let (file_mode, folder_mode) = (mode("fileMode", file_mode), mode("dirMode", folder_mode));
        Some(Self { file_mode: file_mode?, folder_mode: folder_mode? })
    }
}

impl S3 {
    fn read(section: &mut Section<'_>, report: &mut Report) -> Option<Self> {
        let region = section.required_text("region", "the region of the buckets", report);
        let endpoint = section.text("endpoint", report)?;
        if !endpoint.is_empty() && !["http://", "https://"].iter().any(|scheme| endpoint.starts_with(scheme)) {
            report.problem(
                section.path("endpoint"),
                "is not a URL; one that begins with https:// or http:// is required",
            );
        }
        section.inert("logLevel", "the server logs what fails", report);
        let defaults_to_path_style = !section.has("s3ForcePathStyle") && !endpoint.is_empty();
        Some(Self {
            is_path_style: section.boolean("s3ForcePathStyle", report)? || defaults_to_path_style,
            region: region?,
            endpoint,
        })
    }
}

const STATES: [(&str, bool); 3] = [("disabled", false), ("enabled", true), ("paused", false)];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::section::tests::read;

    fn problems(history: &str, default: &str) -> String {
        let text =
            format!("{{archival: {{history: {history}}}, namespaceDefaults: {{archival: {{history: {default}}}}}}}");
        read("r", &text, |mut root, report| Archival::read(&mut root, report)).1.join("\n")
    }

    #[test]
    fn an_archive_needs_a_provider_for_its_default() {
        let files = "{state: enabled, provider: {filestore: {}}}";
        assert_eq!(problems(files, "{state: enabled, URI: 'file:///a'}"), "");
        assert!(problems(files, "{URI: 's3://a'}").starts_with("! r.namespaceDefaults.archival.history.URI"));
        assert!(problems("{state: enabled}", "{}").starts_with("! r.archival.history.provider: is missing"));
        assert_eq!(problems("{state: disabled}", "{URI: 's3://a'}"), "");
    }
}
