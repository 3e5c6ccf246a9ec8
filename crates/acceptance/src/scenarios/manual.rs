//! The manual: its commands run as they are written, and its site works in headless Chromium.

use super::dashboard::judge;
use harness::Result;
use harness::context::Context;
use harness::report::Report;
use std::fs;
use std::process::{Command, Stdio};

const SCRIPT_SECONDS_MAX: &str = "300";
/// The pages use fixed ports and paths. When the first process in these namespaces ends, all others do.
const NAMESPACES: [&str; 6] =
    ["--map-root-user", "--net", "--mount", "--pid", "--kill-child", "--mount-proc"];
const PAGES: [&str; 4] =
    ["README.md", "docs/start/tutorial.md", "docs/operate/tls.md", "docs/operate/recovery.md"];

/// Runs `tests/manual/pages.py` for each page, then builds the site and runs `tests/manual/site.mjs`.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let missing = ["Chromium", "mdBook", "Redis"].map(|name| context.root.join(".tools/missing").join(name));
    if let Some(reason) = missing.iter().find_map(|path| fs::read_to_string(path).ok()) {
        return Ok(Report::skipped(reason));
    }
    let mut report = Report::default();
    let limited = || {
        let mut command = Command::new("timeout");
        command.arg(SCRIPT_SECONDS_MAX).current_dir(&context.root).stdin(Stdio::null());
        command
    };
    if limited().arg("unshare").args(NAMESPACES).arg("true").status()?.success() {
        for page in PAGES {
            let mut script = limited();
            script.arg("unshare").args(NAMESPACES).args(["python3", "-B", "tests/manual/pages.py", page]);
            judge(&format!("the commands of {page}"), &script.arg(&context.binary).output()?, &mut report);
        }
    } else {
        report.skip("the commands of the pages: this user may not create namespaces");
    }

    let unknown = unknown_errors(context)?;
    report.require("the server has each text of Troubleshooting", unknown.is_empty(), unknown.join("; "));

    let built = limited().args([".tools/mdbook/bin/mdbook", "build"]).output()?;
    let log = String::from_utf8_lossy(&built.stderr);
    let is_clean = built.status.success() && !log.contains("WARN") && !log.contains("ERROR");
    report.require("mdBook builds the site without a warning", is_clean, if is_clean { "" } else { &log });
    fs::create_dir_all(context.artefacts())?;
    let mut browser = limited();
    browser.args(["node", "tests/manual/site.mjs", "target/manual"]).arg(context.artefacts());
    judge(
        "the site",
        &browser.env("CLIENT_MODULES", context.root.join(".tools/node")).output()?,
        &mut report,
    );
    Ok(report)
}

/// The quoted texts in the first column of Troubleshooting that the server does not contain.
fn unknown_errors(context: &Context) -> Result<Vec<String>> {
    let page = fs::read_to_string(context.root.join("docs/operate/troubleshooting.md"))?;
    let server = fs::read(&context.binary)?;
    let cells =
        page.lines().filter(|line| line.starts_with("| `")).filter_map(|line| line.split(" | ").next());
    let texts = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    Ok(texts
        .filter(|text| memchr::memmem::find(&server, text.as_bytes()).is_none())
        .map(str::to_owned)
        .collect())
}
