//! New folders, which are written completely or not at all.

use std::{collections::BTreeMap, fs, fs::OpenOptions, io, io::Write, os::unix::fs::OpenOptionsExt, path::Path};

use os::Failed;

/// The files of each folder: name, permissions and content.
#[derive(Default)]
pub(super) struct Folders(BTreeMap<String, Vec<(String, u32, String)>>);

impl Folders {
    pub(super) fn add(&mut self, folder: &str, name: &str, content: &str) {
        self.0.entry(folder.into()).or_default().push((name.into(), 0o644, content.into()));
    }

    /// Adds a file that only its owner can read.
    pub(super) fn add_secret(&mut self, folder: &str, name: &str, content: &str) {
        self.0.entry(folder.into()).or_default().push((name.into(), 0o600, content.into()));
    }

    pub(super) fn write(&self, root: &Path) -> Result<(), Failed> {
        let mut created = Vec::new();
        for (folder, files) in &self.0 {
            let folder = root.join(folder);
            let written = fs::create_dir_all(root).and_then(|()| fs::create_dir(&folder)).and_then(|()| {
                created.push(folder.clone());
                files.iter().try_for_each(|(name, mode, content)| {
                    OpenOptions::new()
                        .write(true)
                        .create_new(true)
                        .mode(*mode)
                        .open(folder.join(name))?
                        .write_all(content.as_bytes())
                })
            });
            if let Err(error) = written {
                created.iter().for_each(|folder| drop(fs::remove_dir_all(folder)));
                let cause =
                    if error.kind() == io::ErrorKind::AlreadyExists { "it exists".into() } else { error.to_string() };
                return Err(Failed(format!("cannot create {}: {cause}; nothing was written", folder.display())));
            }
        }
        Ok(())
    }
}
