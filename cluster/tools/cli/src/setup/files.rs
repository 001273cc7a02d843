//! The folders of a deployment. New folders are written completely or not at all, and so is each file that is replaced.

use std::{
    collections::BTreeMap,
    fs,
    fs::{File, OpenOptions},
    io,
    io::{Read, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, fchown},
    path::{Path, PathBuf},
};

use os::Failed;

#[derive(Default)]
pub(super) struct Folders {
    files: BTreeMap<String, Vec<Entry>>,
    /// It lies beside the folders. It is written last, so that an interrupted command can be run again.
    record: Option<Entry>,
}

struct Entry {
    name: String,
    mode: u32,
    content: String,
}

impl Folders {
    pub(super) fn add(&mut self, folder: &str, name: &str, content: &str) {
        self.files.entry(folder.into()).or_default().push(Entry::new(name, 0o644, content));
    }

    /// Adds a file that only its owner can read.
    pub(super) fn add_secret(&mut self, folder: &str, name: &str, content: &str) {
        self.files.entry(folder.into()).or_default().push(Entry::new(name, 0o600, content));
    }

    pub(super) fn set_record(&mut self, name: &str, content: &str) {
        self.record = Some(Entry::new(name, 0o644, content));
    }

    /// Creates the folders. None may exist.
    pub(super) fn write(&self, root: &Path) -> Result<(), Failed> {
        let mut created = Vec::new();
        let mut write = || {
            for (folder, files) in &self.files {
                let folder = root.join(folder);
                fs::create_dir_all(root).and_then(|()| fs::create_dir(&folder)).map_err(at(&folder))?;
                created.push(folder.clone());
                files.iter().try_for_each(|it| it.create(&folder.join(&it.name), None)).map_err(at(&folder))?;
            }
            self.record
                .iter()
                .try_for_each(|it| it.create(&root.join(&it.name), None).map_err(at(&root.join(&it.name))))
        };
        write().map_err(|(path, error)| {
            created.iter().for_each(|folder| drop(fs::remove_dir_all(folder)));
            let cause =
                if error.kind() == io::ErrorKind::AlreadyExists { "it exists".into() } else { error.to_string() };
            Failed(format!("cannot create {}: {cause}; nothing was written", path.display()))
        })
    }

    /// Writes the files that differ, and returns their names by folder. No file is replaced until all are on the disk.
    pub(super) fn replace(&self, root: &Path) -> Result<BTreeMap<String, Vec<String>>, Failed> {
        let in_folders =
            self.files.iter().flat_map(|(folder, files)| files.iter().map(move |it| (folder.as_str(), it)));
        let (mut changed, mut staged, mut created) = (BTreeMap::<String, Vec<String>>::new(), Vec::new(), Vec::new());
        for (name, entry) in in_folders.chain(self.record.iter().map(|it| ("", it))) {
            let folder = root.join(name);
            let (file, temporary) = (folder.join(&entry.name), folder.join(format!(".{}.new", entry.name)));
            if read(&file).is_ok_and(|content| content == entry.content) {
                continue;
            }
            created.extend(fs::create_dir(&folder).is_ok().then_some(folder));
            _ = fs::remove_file(&temporary);
            let written = entry.create(&temporary, fs::metadata(&file).ok().as_ref());
            staged.push((temporary, file.clone()));
            if let Err(error) = written {
                staged.iter().for_each(|(temporary, _)| drop(fs::remove_file(temporary)));
                created.iter().for_each(|folder| drop(fs::remove_dir(folder)));
                return Err(Failed(format!("cannot write {}: {error}; nothing was changed", file.display())));
            }
            changed.entry(name.into()).or_default().push(entry.name.clone());
        }
        for (temporary, file) in &staged {
            let replaced = fs::rename(temporary, file).and_then(|()| File::open(file.with_file_name("."))?.sync_all());
            replaced.map_err(|error| {
                staged.iter().for_each(|(temporary, _)| drop(fs::remove_file(temporary)));
                Failed(format!("cannot replace {}: {error}; copy nothing, and run the command again", file.display()))
            })?;
        }
        changed.remove("");
        Ok(changed)
    }
}

impl Entry {
    fn new(name: &str, mode: u32, content: &str) -> Self {
        Self { name: name.into(), mode, content: content.into() }
    }

    /// A file that replaces another gets that file's owner and permissions, so that a server can still read it.
    fn create(&self, path: &Path, replaced: Option<&fs::Metadata>) -> io::Result<()> {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(self.mode).open(path)?;
        if let Some(replaced) = replaced
            && fchown(&file, Some(replaced.uid()), Some(replaced.gid())).is_ok()
        {
            file.set_permissions(replaced.permissions())?;
        }
        file.write_all(self.content.as_bytes())?;
        file.sync_all()
    }
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> (PathBuf, io::Error) + use<> {
    let path = path.to_owned();
    |error| (path, error)
}

/// Reads a text file. The error begins with its path.
pub(super) fn read(path: &Path) -> Result<String, Failed> {
    let (mut bytes, limit) = (Vec::new(), config::MAX_FILE_BYTES);
    let text = match File::open(path).and_then(|file| file.take(limit as u64 + 1).read_to_end(&mut bytes)) {
        Ok(length) if limit < length => Err(format!("it is longer than {limit} bytes")),
        Ok(_) => config::decode_text(bytes).map_err(|it| it.to_string()),
        Err(error) => Err(error.to_string()),
    };
    text.map_err(|error| Failed(format!("{}: {error}", path.display())))
}
