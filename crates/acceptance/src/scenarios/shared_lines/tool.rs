//! Builds the Valgrind tool of `lines.c`, and reads its counts.

use harness::Result;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

const COMPILER_FLAGS: &str = "-O2 -fno-stack-protector -fno-builtin -fno-strict-aliasing -DVGO_linux \
                              -static -nodefaultlibs -nostartfiles -u _start -Wl,--build-id=none";

/// A cache line that workers took from each other.
#[derive(Default)]
pub(super) struct Line {
    pub(super) writes: u32,
    /// How many workers read or wrote it.
    pub(super) workers: usize,
    /// The call stacks of the last write, and of the last read by another worker.
    pub(super) place: String,
}

/// Whether Valgrind is installed, with what a tool is built from.
pub(super) fn is_available() -> bool {
    package("--exists").is_ok()
}

/// Builds the tool in `dir`. Returns a program that runs `server` under it.
pub(super) fn build(dir: &Path, server: &Path) -> Result<PathBuf> {
    let (arch, source) = (package("--variable=arch")?, dir.join("lines.c"));
    fs::write(&source, include_str!("lines.c"))?;
    let mut compiler = Command::new("cc");
    compiler.arg(source).arg("-o").arg(dir.join(format!("lines-{arch}-linux")));
    compiler.args([format!("-DVGA_{arch}"), format!("-DVGP_{arch}_linux")]);
    compiler.arg(format!("-Wl,-Ttext-segment={}", package("--variable=valt_load_address")?));
    let flags = format!("{COMPILER_FLAGS} {} {}", package("--cflags")?, package("--libs")?);
    output(compiler.args(flags.split_whitespace()))?;
    // Valgrind looks for its own files beside the tool.
    for file in fs::read_dir(Path::new(&package("--variable=prefix")?).join("libexec/valgrind"))? {
        let file = file?;
        symlink(file.path(), dir.join(file.file_name()))?;
    }
    symlink(server.canonicalize()?, dir.join("hypercache"))?;
    let (program, script) = (
        dir.join("measured"),
        [
            "#!/bin/sh",
            r#"export VALGRIND_LIB="${0%/*}""#,
            r#"exec valgrind -q --tool=lines --fair-sched=yes --vgdb-prefix="$0" "${0%/*}/hypercache" "$@""#,
        ],
    );
    fs::write(&program, script.join("\n"))?;
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755))?;
    Ok(program)
}

/// The counts of a process of `program` since the last call. Fails unless it has this many `workers`.
pub(super) fn take(program: &Path, pid: u32, workers: usize) -> Result<Vec<Line>> {
    let mut vgdb = Command::new("vgdb");
    vgdb.args([format!("--vgdb-prefix={}", program.display()), format!("--pid={pid}")]);
    let text = output(vgdb.args(["--max-invoke-ms=0", "lines"]))?;
    let rows = text.strip_suffix(&format!("0 {workers} workers"));
    let rows = rows.ok_or_else(|| format!("{workers} threads should have called Worker::tick: {text}"))?;
    let parse = |row: &str| match row.splitn(3, ' ').collect::<Vec<_>>()[..] {
        [writes, workers, place] => {
            Ok(Line { writes: writes.parse()?, workers: workers.parse()?, place: place.to_owned() })
        }
        _ => Err(format!("not a count: {row}").into()),
    };
    rows.lines().map(parse).collect()
}

fn package(question: &str) -> Result<String> {
    output(Command::new("pkg-config").args([question, "valgrind"]))
}

fn output(command: &mut Command) -> Result<String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout)?.trim().to_owned()),
        false => Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr)).into()),
    }
}
