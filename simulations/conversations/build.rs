//! Embeds the files in `scripts/`, so that the binary has them wherever it runs.

#![allow(clippy::print_stdout, reason = "it is how a build script talks to cargo")]

use std::{env, error::Error, fs, path::Path};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=scripts");
    let mut files = Vec::new();
    for entry in fs::read_dir(fs::canonicalize("scripts")?)? {
        let entry = entry?;
        files.push(format!("({:?}, include_str!({:?}))", entry.file_name(), entry.path()));
    }
    files.sort();
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("scripts.rs"), format!("[{}]", files.join(", ")))?)
}
