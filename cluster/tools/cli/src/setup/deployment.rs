//! The folders of an existing deployment, while a command changes them.

use std::{
    fmt,
    fs::File,
    path::{Path, PathBuf},
};

use os::Failed;
use reports::{table::Table, text::Text};
use serde::Serialize;

use super::{
    authority::{Authority, Identity},
    files::{Folders, read},
    reconstruction::reconstruct,
    record::{self, AUTHORITY, Record},
};

/// The option for the key of the CA.
#[derive(Debug, clap::Args)]
pub(super) struct AuthorityKey {
    /// The private key of the CA, if it is not in FOLDER/ca. It is not copied.
    #[arg(long, value_name = "FILE")]
    ca_key: Option<PathBuf>,
}

pub(super) struct Deployment {
    pub(super) root: PathBuf,
    pub(super) record: Record,
    /// Two commands at once would each write a record that lacks the other's change.
    _lock: File,
}

/// The result of a command: what to copy, and what to do then.
#[derive(Serialize)]
pub(super) struct Changes {
    folders: Vec<ChangedFolder>,
    next: Vec<String>,
}

#[derive(Serialize)]
struct ChangedFolder {
    path: Text,
    files: Vec<String>,
}

impl Deployment {
    /// If the record is missing, it is reconstructed from the folders.
    pub(super) fn open(root: &Path) -> Result<Self, Failed> {
        let lock = File::open(root).map_err(|error| Failed(format!("{}: {error}", root.display())))?;
        // A file system without locks is no obstacle.
        if matches!(lock.try_lock(), Err(std::fs::TryLockError::WouldBlock)) {
            return Err(Failed(format!("another command is at work in {}", root.display())));
        }
        let file = root.join(record::FILE);
        let invalid = |problem: String| Failed(format!("{}: {problem}", file.display()));
        let record: Record = if file.exists() {
            serde_json::from_str(&read(&file)?).map_err(|error| invalid(error.to_string()))?
        } else {
            reconstruct(root).map_err(|why| invalid(format!("it is missing, and cannot be reconstructed: {why}")))?
        };
        record.check().map_err(invalid)?;
        Ok(Self { root: root.to_owned(), record, _lock: lock })
    }

    /// The CA that issues certificates now.
    pub(super) fn authority(&self, option: &AuthorityKey) -> Result<Authority, Failed> {
        let certificate = &self.record.authority;
        let belongs = |key: &String| Authority::has_key(certificate, key);
        let key = match &option.ca_key {
            Some(file) => Some(read(file).map_err(|why| Failed(format!("--ca-key {why}")))?)
                .filter(belongs)
                .ok_or("--ca-key is not the unencrypted key, in PEM, of the CA that issues the certificates"),
            None => ["ca.key", NEXT_KEY]
                .iter()
                .filter_map(|file| read(&self.root.join(AUTHORITY).join(file)).ok())
                .find(belongs)
                .ok_or("the folder ca lacks the key of the CA that issues the certificates; give it with --ca-key"),
        };
        Authority::parse(certificate.clone(), &key.map_err(|why| Failed(why.into()))?, "the CA's certificate")
    }

    /// The certificate and the key that are in a folder.
    pub(super) fn identity(&self, name: &str) -> Result<Identity, Failed> {
        let read = |file| {
            read(&self.root.join(name).join(file))
                .map_err(|why| Failed(format!("{why}; copy it back, or replace it with `meridian certificates renew`")))
        };
        Ok(Identity { certificate: read("tls.crt")?, key: read("tls.key")? })
    }

    /// Adds a new certificate for a folder. If the key stays, there is no moment at which a certificate and a key that are
    /// being copied do not match.
    pub(super) fn renew(
        &self,
        folders: &mut Folders,
        authority: &Authority,
        name: &str,
        has_new_key: bool,
    ) -> Result<(), Failed> {
        let file = self.root.join(name).join("tls.key");
        let key = (!has_new_key && file.exists()).then(|| read(&file)).transpose()?;
        self.record.add_identity(folders, name, &self.record.issue(authority, name, key.as_deref())?);
        Ok(())
    }

    /// Refuses to take over a folder for a new place or client.
    pub(super) fn require_new(&self, name: &str) -> Result<(), Failed> {
        match self.root.join(name) {
            folder if folder.exists() => Err(Failed(format!("{} exists; nothing was written", folder.display()))),
            _ => Ok(()),
        }
    }

    /// Writes the files and the record.
    pub(super) fn save(&self, mut folders: Folders, next: Vec<String>) -> Result<Changes, Failed> {
        self.record.add_itself(&mut folders);
        let changed = folders.replace(&self.root)?.into_iter().filter(|(folder, _)| folder != AUTHORITY);
        let folder = |(name, files)| ChangedFolder {
            path: self.root.join::<String>(name).display().to_string().as_str().into(),
            files,
        };
        Ok(Changes { folders: changed.map(folder).collect(), next })
    }
}

impl fmt::Display for Changes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new(&["FOLDER", "FILES TO COPY"]);
        self.folders.iter().for_each(|it| table.row([it.path.to_string(), it.files.join(", ")]));
        match self.folders.is_empty() {
            true => writeln!(f, "No file has changed.")?,
            false => writeln!(f, "{table}")?,
        }
        self.next.iter().try_for_each(|line| writeln!(f, "{line}"))
    }
}

/// The files of a generated CA in the folder `ca`, until its rotation ends.
pub(super) const NEXT_KEY: &str = "next.key";
pub(super) const NEXT_CERTIFICATE: &str = "next.crt";
