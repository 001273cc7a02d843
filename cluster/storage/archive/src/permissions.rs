//! Keeps other users out of an archive in a file system. `object_store` creates files and folders as the umask allows.

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io,
    os::unix::fs::{DirBuilderExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use config::Filestore;
use object_store::local::LocalFileSystem;
use store::Unavailable;

use crate::json::archive_error;

/// A file that is about to be written.
pub(crate) struct LocalFile {
    path: PathBuf,
    mode: u32,
}

impl LocalFile {
    /// Creates the namespace's folder, which shields all that is below it. `name` is the part of `object` below that folder.
    pub(crate) fn prepare(
        object: &object_store::path::Path,
        name: &str,
        modes: Filestore,
    ) -> Result<Self, Unavailable> {
        let path = LocalFileSystem::new().path_to_filesystem(object).map_err(archive_error)?;
        let folder = path.ancestors().nth(name.split('/').count()).expect("the path ends with the name");
        create_durably(folder, modes.folder_mode)
            .map_err(|error| archive_error(format!("{}: {error}", folder.display())))?;
        Ok(Self { path, mode: modes.file_mode })
    }

    /// Takes the permissions from the written file that the configuration does not give.
    pub(crate) fn restrict(self) -> Result<(), Unavailable> {
        let allowed = fs::metadata(&self.path).map(|it| Permissions::from_mode(it.permissions().mode() & self.mode));
        let restricted = allowed.and_then(|allowed| fs::set_permissions(&self.path, allowed));
        restricted.map_err(|error| archive_error(format!("{}: {error}", self.path.display())))
    }
}

fn create_durably(folder: &Path, mode: u32) -> io::Result<()> {
    let missing = Vec::from_iter(folder.ancestors().take_while(|it| !it.exists()));
    DirBuilder::new().recursive(true).mode(mode).create(folder)?;
    missing.iter().filter_map(|it| it.parent()).try_for_each(|parent| File::open(parent)?.sync_all())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::providers::Providers;

    #[tokio::test]
    async fn only_the_owner_reads_an_archive() {
        let folder = tempfile::tempdir().unwrap();
        let config = config::Archive { filestore: Some(Filestore::default()), ..Default::default() };
        let location =
            Providers::new(config).resolve(&format!("file://{}/runs", folder.path().display()), "shop").unwrap();
        assert!(location.put_if_absent("histories/one.json", Vec::new()).await.unwrap());
        let mode = |path: &str| fs::metadata(folder.path().join(path)).unwrap().permissions().mode() & 0o777;
        assert_eq!(["runs", "runs/shop", "runs/shop/histories/one.json"].map(mode), [0o700, 0o700, 0o600]);
    }
}
