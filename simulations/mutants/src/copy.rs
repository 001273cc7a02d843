//! Copies the sources, and queries git about them.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs, io,
    ops::RangeInclusive,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, ensure};

/// Bring a copy up to date: every file that is not ignored, as it is in the working tree.
pub(crate) fn update(root: &Path, copy: &Path) -> anyhow::Result<()> {
    let listed = git(root, &["ls-files", "-coz", "--exclude-standard"])?;
    let files: BTreeSet<PathBuf> = listed
        .split(|byte| *byte == 0)
        .filter(|name| !name.is_empty())
        .map(|name| OsStr::from_bytes(name).into())
        .collect();
    for file in &files {
        match fs::read(root.join(file)) {
            Ok(bytes) => write(&copy.join(file), &bytes)?,
            // The file was deleted, but git still tracks it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", file.display())),
        }
    }
    remove_others(copy, Path::new(""), &files)
}

/// Writes a file unless its content is unchanged, which avoids a recompilation.
pub(crate) fn write(file: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    if fs::read(file).is_ok_and(|existing| existing == bytes) {
        return Ok(());
    }
    let folder = file.parent().context("a file has a folder")?;
    fs::create_dir_all(folder)?;
    fs::write(file, bytes).with_context(|| format!("cannot write {}", file.display()))
}

fn remove_others(copy: &Path, folder: &Path, files: &BTreeSet<PathBuf>) -> anyhow::Result<()> {
    for entry in fs::read_dir(copy.join(folder))? {
        let entry = entry?;
        let path = folder.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            remove_others(copy, &path, files)?;
            // Cargo takes an empty folder that matches a pattern of the workspace's members for a broken package.
            if fs::read_dir(entry.path())?.next().is_none() {
                fs::remove_dir(entry.path())?;
            }
        } else if !files.contains(&path) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// The lines of a file that differ from a commit.
pub(crate) fn changed(root: &Path, since: &str, file: &Path) -> anyhow::Result<Vec<RangeInclusive<usize>>> {
    let file = file.to_str().context("a path in UTF-8")?;
    let text = git(root, &["diff", "-U0", since, "--", file])?;
    Ok(String::from_utf8_lossy(&text).lines().filter_map(hunk).collect())
}

/// The new lines of a hunk, by its header: `@@ -10,2 +12,3 @@`.
fn hunk(line: &str) -> Option<RangeInclusive<usize>> {
    let new = line.strip_prefix("@@ ")?.split(' ').nth(1)?.strip_prefix('+')?;
    let (first, count) = new.split_once(',').unwrap_or((new, "1"));
    let (first, count): (usize, usize) = (first.parse().ok()?, count.parse().ok()?);
    Some(first..=(first + count).checked_sub(1)?)
}

fn git(root: &Path, arguments: &[&str]) -> anyhow::Result<Vec<u8>> {
    let done = Command::new("git").arg("-C").arg(root).args(arguments).output().context("cannot run git")?;
    ensure!(done.status.success(), "git {}: {}", arguments.join(" "), String::from_utf8_lossy(&done.stderr).trim());
    Ok(done.stdout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_of_a_removed_package_leaves_the_copy() {
        let copy = tempfile::tempdir().unwrap();
        for file in ["kept/src/lib.rs", "removed/src/lib.rs"] {
            write(&copy.path().join(file), b"").unwrap();
        }
        remove_others(copy.path(), Path::new(""), &["kept/src/lib.rs".into()].into()).unwrap();
        assert!(copy.path().join("kept/src/lib.rs").exists());
        assert!(!copy.path().join("removed").exists());
    }

    #[test]
    fn headers_of_hunks() {
        assert_eq!(hunk("@@ -10,2 +12,3 @@ fn f()"), Some(12..=14));
        assert_eq!(hunk("@@ -10 +12 @@"), Some(12..=12));
        assert!(hunk("@@ -10,2 +9,0 @@").is_none_or(|lines| lines.is_empty()), "lines were only removed");
        assert_eq!(hunk("+fn f()"), None);
    }
}
