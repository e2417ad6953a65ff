//! Lists the files of the console, so that `src/console.rs` embeds them.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=console");
    let mut files = Vec::new();
    find(Path::new("console"), &mut files)?;
    files.sort();
    let entry = |path: &PathBuf| {
        format!("({path:?}, include_bytes!(concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/\", {path:?}))),")
    };
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?);
    fs::write(out.join("console.rs"), format!("&[{}]", files.iter().map(entry).collect::<String>()))
}

fn find(dir: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            find(&path, files)?;
        } else if path
            .extension()
            .is_some_and(|it| ["html", "css", "js", "svg"].iter().any(|known| it == *known))
        {
            files.push(path);
        }
    }
    Ok(())
}
