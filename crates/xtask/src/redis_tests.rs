//! Fetches Redis's own tests: they are in the source package of Debian's `redis`, and in no other.

use crate::Result;
use crate::command::{on_path, run};
use crate::tools::{install_debian_packages, tools_dir};
use std::fs;
use std::path::Path;

/// Where the system lists its apt sources.
const SOURCES: &[&str] = &["/etc/apt/sources.list", "/etc/apt/sources.list.d"];
/// Marks the lists that are Debian's own.
const KEYRING: &str = "debian-archive-keyring";

/// Puts them under `.tools/redis-tests`, unless they are there.
pub(crate) fn install(root: &Path) -> Result<()> {
    if !on_path("tclsh") {
        install_debian_packages(root, &["tcl"])?;
    }
    let dir = tools_dir(root).join("redis-tests");
    if dir.join("tests").is_dir() {
        return Ok(());
    }
    let lists = dir.join("lists");
    fs::create_dir_all(&lists).map_err(|error| format!("{}: {error}", lists.display()))?;
    write_sources(&dir.join("debian.sources"))?;
    let options = [
        format!("Dir::Etc::sourcelist={}", dir.join("debian.sources").display()),
        "Dir::Etc::sourceparts=/dev/null".to_owned(),
        format!("Dir::State::lists={}", lists.display()),
    ];
    let options: Vec<&str> = options.iter().flat_map(|option| ["-o", option]).collect();
    run(&dir, "apt-get", &[&["update", "-q"], &options[..]].concat())?;
    run(&dir, "apt-get", &[&["source", "-q", "--download-only", "redis"], &options[..]].concat())?;
    let entries = fs::read_dir(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    let names = entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
    let archive = names.into_iter().find(|name| name.contains(".orig.tar"));
    let archive = archive.ok_or("the source package of redis has no archive")?;
    run(&dir, "tar", &["--extract", "--strip-components=1", "--wildcards", "--file", &archive, "*/tests"])
}

/// Writes a copy of the system's Debian lists that names source packages instead of binaries.
fn write_sources(path: &Path) -> Result<()> {
    let mut found = String::new();
    for place in SOURCES.iter().map(Path::new) {
        let in_dir = fs::read_dir(place).into_iter().flatten().flatten().map(|entry| entry.path());
        for file in in_dir.chain([place.to_path_buf()]).filter(|file| file.is_file()) {
            let text = fs::read_to_string(&file).map_err(|error| format!("{}: {error}", file.display()))?;
            if text.contains(KEYRING) {
                found.push_str(&text.replace("Types: deb\n", "Types: deb-src\n"));
                found.push('\n');
            }
        }
    }
    if found.is_empty() {
        return Err("Redis's tests come from Debian's source packages, and this is no Debian".to_owned());
    }
    fs::write(path, found).map_err(|error| format!("{}: {error}", path.display()))
}
