//! Embeds the plans in `../corpus/`, so that the binary has them wherever it runs.

#![allow(clippy::print_stdout, reason = "it is how a build script talks to cargo")]

use std::{env, error::Error, fs, path::Path};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=../corpus");
    let mut plans = Vec::new();
    for entry in fs::read_dir(fs::canonicalize("../corpus")?)? {
        let path = entry?.path();
        if let Some(name) = path.file_name().filter(|_| path.extension().is_some_and(|end| end == "json")) {
            plans.push(format!("({name:?}, include_str!({path:?}))"));
        }
    }
    plans.sort();
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("corpus.rs"), format!("[{}]", plans.join(", ")))?)
}
