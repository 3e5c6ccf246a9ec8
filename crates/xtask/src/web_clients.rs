//! Installs what the scenarios `upstash`, `console` and `manual` need. `ci` and `--full` run them.

use crate::Result;
use crate::command::on_path;
use crate::registries::from_pypi;
use crate::tools::{
    MDBOOK, from_npm, install_debian_packages, install_from_conda, install_node_packages, note_missing,
};
use std::path::Path;

/// By which the scenarios find out that one is missing.
pub(crate) const NAMES: [&str; 3] = ["Upstash", "Chromium", "mdBook"];

const NODE_SDKS: &[&str] = &["@upstash/redis@1.41.1", "@upstash/ratelimit@2.2.4"];
const PYTHON_SDKS: &[&str] = &["upstash-redis==1.8.0", "upstash-ratelimit==1.2.0"];

/// Installs each, or records why it cannot.
pub(crate) fn install(root: &Path) -> Result<()> {
    let outcomes = [install_sdks(root), install_browser(root), install_from_conda(root, &MDBOOK)];
    for (name, installed) in NAMES.into_iter().zip(outcomes) {
        note_missing(root, name, installed.err().as_deref())?;
    }
    Ok(())
}

fn install_sdks(root: &Path) -> Result<()> {
    from_npm(root, "upstash-node", NODE_SDKS)?;
    from_pypi(root, "upstash-python", "clients", PYTHON_SDKS).map(drop)
}

/// A missing Chromium takes root.
fn install_browser(root: &Path) -> Result<()> {
    if !on_path("chromium") {
        install_debian_packages(root, &["chromium", "fonts-dejavu-core"])?;
    }
    install_node_packages(root)
}
