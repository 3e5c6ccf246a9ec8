//! Keeps the results: one generated block of `docs/internals/performance.md` for each part, the plot, and the README.
//!
//! Each block says in a comment when and where it was measured. The block `setup` shows these to the reader,
//! in one line if they agree.

use super::parts::{PARTS, Part};
use super::results::Results;
use super::{OURS, Settings, progress, readme};
use harness::Result;
use harness::servers::Target;
use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::process::Command;

const SETUP: &str = "setup";

/// Writes into `docs` what is to be kept, and anything else into `target/artefacts`.
pub(super) fn write(settings: &Settings, part: &Part, results: &Results, stamp: &str) -> Result<()> {
    let (path, text) = if settings.keeps(part) {
        let path = settings.root.join("docs/internals/performance.md");
        let text = spliced(fs::read_to_string(&path)?, part.name, &results.markdown(), stamp)?;
        let readme_path = settings.root.join("README.md");
        fs::write(&readme_path, readme::updated(fs::read_to_string(&readme_path)?, &text)?)?;
        (path, text)
    } else {
        let dir = settings.root.join("target/artefacts");
        fs::create_dir_all(&dir)?;
        (dir.join(format!("{}.md", part.name)), format!("{stamp}.\n\n{}", results.markdown()))
    };
    fs::write(&path, text)?;
    if let Some(plot) = &results.plot {
        fs::write(path.with_extension("svg"), plot)?;
    }
    progress(&format!("written: {}", path.display()));
    Ok(())
}

/// The document with the block of one part replaced.
fn spliced(mut document: String, name: &str, text: &str, stamp: &str) -> Result<String> {
    document.replace_range(block(&document, name)?, &format!("<!-- {stamp} -->\n{text}\n"));
    let mut parts: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for part in PARTS.iter().filter(|part| part.is_default) {
        let comment = document[block(&document, part.name)?].strip_prefix("<!-- ");
        let stamp = comment.and_then(|it| it.split_once(" -->")).map_or("Not measured", |(stamp, _)| stamp);
        parts.entry(stamp).or_default().push(part.name);
    }
    let line = |(stamp, names): (&&str, &Vec<&str>)| match parts.len() {
        1 => format!("{stamp}.\n"),
        _ => format!("- `{}`: {stamp}.\n", names.join("`, `")),
    };
    let setup: String = parts.iter().map(line).collect();
    document.replace_range(block(&document, SETUP)?, &setup);
    Ok(document)
}

/// What lies between the markers of a block.
pub(super) fn block(document: &str, name: &str) -> Result<Range<usize>> {
    let [begin, end] = ["begin", "end"].map(|edge| format!("<!-- bench peers {name}: {edge} -->\n"));
    let lost = |marker: &str| format!("the marker {} is missing", marker.trim());
    let start = document.find(&begin).ok_or_else(|| lost(&begin))? + begin.len();
    Ok(start..start + document[start..].find(&end).ok_or_else(|| lost(&end))?)
}

/// When, where and what is measured. A hash of the program tells builds of one version apart.
pub(super) fn stamp(settings: &Settings, targets: &[Target]) -> Result<String> {
    let version = |target: &Target| {
        let number = target.version.split([' ', '=']).find(|word| word.contains('.'));
        format!("{} {}", target.name, number.unwrap_or("of an unknown version"))
    };
    let mut versions: Vec<String> = targets.iter().map(version).collect();
    versions[OURS] += &format!(" (build {:08x})", stdx::hash::hash64(0, &fs::read(&settings.binary)?) >> 32);
    versions[OURS] += if targets[OURS].is_epoll() { " on epoll" } else { " on io_uring" };
    let date = output("date", &["-u", "+%F"]);
    let turns = format!("{} turns of {} s", settings.rounds, settings.turn.as_secs_f64());
    Ok(format!("Measured on {date} with {}; {}; {turns}", machine(), versions.join(", ")))
}

fn machine() -> String {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let field = |text: &str, name: &str| {
        let line = text.lines().find(|line| line.starts_with(name)).unwrap_or_default();
        line.split_once(':').map(|(_, value)| value.trim().to_owned()).unwrap_or_default()
    };
    let processors = read("/proc/cpuinfo");
    let count = processors.lines().filter(|line| line.starts_with("processor")).count();
    let memory = field(&read("/proc/meminfo"), "MemTotal");
    let kib: f64 =
        memory.split_whitespace().next().and_then(|number| number.parse().ok()).unwrap_or_default();
    let kernel = read("/proc/sys/kernel/osrelease");
    // What follows is the name of a build.
    let kernel = kernel.trim().split('-').next().unwrap_or_default();
    let model = field(&processors, "model name");
    format!("{count} processors ({model}), {:.0} GiB, Linux {kernel}", kib / 1024.0 / 1024.0)
}

/// A program's output, or a note that it is unknown: the results do not depend on it.
fn output(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().ok().filter(|output| output.status.success());
    output.map_or("unknown".to_owned(), |output| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_replaces_its_own_block_of_the_real_document() {
        let path = harness::context::repository_root().join("docs/internals/performance.md");
        let mut document = fs::read_to_string(path).expect("it is committed");
        for part in PARTS.iter().filter(|part| part.is_default) {
            document = spliced(document, part.name, part.what, "Monday").expect("it has markers");
        }
        let setup = |document: &str| document[block(document, SETUP).expect("it has markers")].to_owned();
        assert_eq!(setup(&document), "Monday.\n");
        let Part { name, what, .. } = PARTS[1];
        let changed = spliced(document.clone(), name, "new", "Tuesday").expect("it has markers");
        assert!(setup(&changed).ends_with(&format!("`: Monday.\n- `{name}`: Tuesday.\n")));
        assert_eq!(spliced(changed, name, what, "Monday").expect("it has markers"), document);
        assert!(spliced("# A\n".to_owned(), name, "new", "Monday").is_err());
    }
}
