//! Reads a configuration file, and reports why it is refused.

use std::{
    fmt,
    fs::File,
    io,
    io::Read,
    path::{Path, PathBuf},
};

use crate::{Notice, Problem, encoding::decode_text};

pub(crate) fn load_as<T>(
    path: &Path,
    parse: impl FnOnce(&str) -> Result<(T, Vec<Notice>), Vec<Problem>>,
) -> Result<(T, Vec<Notice>), LoadError> {
    let bytes = read(path).map_err(|error| LoadError::Unreadable { path: path.to_owned(), error })?;
    let parsed = if MAX_FILE_BYTES < bytes.len() {
        Err(vec![whole_file(format!("is longer than {MAX_FILE_BYTES} bytes, the maximum size of a configuration"))])
    } else {
        decode_text(bytes).map_err(|problem| vec![whole_file(problem)]).and_then(|text| parse(&text))
    };
    parsed.map_err(|problems| LoadError::Refused { path: path.to_owned(), problems })
}

/// Why a file could not be loaded, classified by what the operator has to do.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// Check the path and the file's permissions.
    #[error("{}: {error}", path.display())]
    Unreadable {
        /// The file that was to be read.
        path: PathBuf,
        /// The I/O error. It is part of the message, and so not an error source.
        error: io::Error,
    },
    /// Edit the file.
    #[error("{}", Refusal { path, problems })]
    Refused {
        /// The file that was read.
        path: PathBuf,
        /// Everything that must be changed; never empty.
        problems: Vec<Problem>,
    },
}

/// Formats a refused file for people: one line per problem.
struct Refusal<'a> {
    path: &'a Path,
    problems: &'a [Problem],
}

impl fmt::Display for Refusal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: the configuration is refused", self.path.display())?;
        self.problems.iter().try_for_each(|problem| write!(f, "\n  {problem}"))
    }
}

/// Reads the whole file, or at most one byte more than is allowed.
pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn whole_file(text: String) -> Problem {
    Problem::new("", text)
}

/// Maximum size of a file. A complete configuration needs far less.
pub const MAX_FILE_BYTES: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::loading::load;

    #[test]
    fn no_file() {
        let path = tempfile::tempdir().unwrap().path().join("none.yaml");
        let error = load(&path, None).unwrap_err();
        assert!(matches!(error, LoadError::Unreadable { .. }), "{error}");
        assert!(error.to_string().starts_with(&format!("{}: ", path.display())), "{error}");
    }

    #[test]
    fn refusals_name_the_file_and_every_problem() {
        check(
            b"log: {level: loud}\nglobal: 1\n",
            "line 1: log.level: is \"loud\"; allowed are: info, debug, warn, error",
        );
        check(b"log: {level: loud}\nglobal: 1\n", "line 2: global: is a whole number; a section of keys is required");
        check(b"log: \xff", "is not UTF-8 text");
        check(b"\xff\xfel\0o\0g\0:\0 \x001\0", "line 1: log: is a whole number; a section of keys is required");
        // Without a byte order mark, UTF-16 is UTF-8 with zeros, which must not pass for the end of the file.
        check(b"l\0o\0g\0", "cannot be read as YAML");
        check(b"\0l\0o\0g", "cannot be read as YAML");
        check(b"\xef\xbb\xbflog: 1", "line 1: log: is a whole number; a section of keys is required");
        check(&[b'#'; MAX_FILE_BYTES + 1], "is longer than 1048576 bytes, the maximum size of a configuration");
        // At the size limit: refused only for its missing keys.
        check(&[b'#'; MAX_FILE_BYTES], "persistence.numHistoryShards: is missing");
    }

    #[track_caller]
    fn check(bytes: &[u8], line: &str) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.yaml");
        std::fs::write(&path, bytes).unwrap();
        let error = load(&path, None).unwrap_err().to_string();
        let mut lines = error.lines();
        assert_eq!(lines.next(), Some(format!("{}: the configuration is refused", path.display()).as_str()));
        assert!(lines.any(|found| found.trim_start().starts_with(line)), "{error}");
    }
}
