//! `meridian manual`: the manual pages, as packages install them.

use std::path::PathBuf;

use clap::CommandFactory;
use os::Failed;

use super::Cli;

/// Write a manual page for each command.
#[derive(Debug, clap::Args)]
pub struct Manual {
    /// Existing directory to write the pages to.
    folder: PathBuf,
}

impl Manual {
    /// Writes the pages.
    ///
    /// # Errors
    ///
    /// [`Failed`] if the directory cannot be written to.
    pub fn run(&self) -> Result<(), Failed> {
        clap_mangen::generate_to(Cli::command(), &self.folder)
            .map_err(|error| Failed(format!("cannot write manual pages to {}: {error}", self.folder.display())))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn every_command_has_a_page() {
        let folder = tempfile::tempdir().expect("a folder");
        Manual { folder: folder.path().to_owned() }.run().expect("pages are written");
        for (page, text) in [("meridian", "quorum"), ("meridian-failover", "max"), ("meridian-quorum-add", "witness")] {
            let page = fs::read_to_string(folder.path().join(format!("{page}.1"))).expect("a page");
            assert!(page.contains(text), "{text} in {page}");
        }
    }

    #[test]
    fn a_folder_that_is_missing_is_named() {
        let failed = Manual { folder: "no/such/folder".into() }.run().expect_err("there is no such folder");
        assert!(failed.0.contains("no/such/folder"), "{}", failed.0);
    }
}
