//! Installs the frameworks, clients, servers and deployment tools that scenarios use.
//!
//! They come from four package registries, and tests must not fail because one lacks a package. What cannot
//! be installed is recorded with its reason under `.tools/missing`, and the scenarios count it as skipped.

use crate::Result;
use crate::command::run;
use crate::tools::{
    COMPOSE, CondaServer, HELM, REDIS, SEAWEEDFS, Stamp, VALKEY, install_debian_packages, install_from_conda,
    install_schemathesis, note_missing, tools_dir,
};
use std::path::Path;

/// Where a framework comes from, with pinned versions where the registry keeps them.
enum Source {
    Python(&'static [&'static str]),
    Node(&'static [&'static str]),
    /// A file and Debian's package that has it.
    Debian(&'static str, &'static str),
    Conda(&'static CondaServer),
    /// A program with an installer of its own.
    Tool(fn(&Path) -> Result<()>),
}

/// What replies are checked with. `ci` fails without them.
pub(crate) const REFERENCES: [&str; 3] = ["Redis", "Valkey", "Schemathesis"];

/// By the names that the scenarios know them by.
const FRAMEWORKS: &[(&str, Source)] = &[
    ("BullMQ", Source::Node(&["bullmq@6.9.14"])),
    ("Celery", Source::Python(&["celery[redis]==5.7.0"])),
    ("Dramatiq", Source::Python(&["dramatiq==2.2.1"])),
    ("rate-limiter-flexible", Source::Node(&["rate-limiter-flexible@11.10.0"])),
    ("valkey-glide", Source::Python(&["valkey-glide-sync==2.7.0"])),
    ("RQ", Source::Python(&["rq==3.1.0"])),
    ("django-redis", Source::Python(&["django==5.2.20", "django-redis==7.0.0"])),
    ("Flask-Caching", Source::Python(&["flask==3.1.3", "flask-caching==2.5.1"])),
    (
        "connect-redis",
        Source::Node(&["connect-redis@11.0.0", "express-session@1.19.0", "express@5.3.0", "redis@6.4.0"]),
    ),
    ("Sidekiq", Source::Debian("/usr/bin/sidekiq", "ruby-sidekiq")),
    ("redis_exporter", Source::Debian("/usr/bin/prometheus-redis-exporter", "prometheus-redis-exporter")),
    ("node-redis", Source::Node(&["redis@6.4.0"])),
    ("redis-rb", Source::Debian("/usr/share/doc/ruby-redis", "ruby-redis")),
    ("Rails", Source::Debian("/usr/share/doc/ruby-activesupport", "ruby-activesupport")),
    ("phpredis", Source::Debian("/usr/share/doc/php-redis", "php-redis")),
    ("Redis", Source::Conda(&REDIS)),
    ("Valkey", Source::Conda(&VALKEY)),
    ("SeaweedFS", Source::Conda(&SEAWEEDFS)),
    ("Schemathesis", Source::Tool(install_schemathesis)),
    ("search libraries", Source::Tool(crate::tools::install_search_libraries)),
    ("search suites", Source::Tool(crate::tools::install_search_suites)),
    ("hiredis", Source::Debian("/usr/include/hiredis/hiredis.h", "libhiredis-dev")),
    ("redis-tests", Source::Tool(crate::redis_tests::install)),
    ("Helm", Source::Conda(&HELM)),
    ("kubernetes-validate", Source::Python(&["kubernetes-validate==1.37.0"])),
    ("Compose", Source::Conda(&COMPOSE)),
    ("Prometheus", Source::Debian("/usr/bin/prometheus", "prometheus")),
];

/// Installs what is missing.
pub(crate) fn install(root: &Path) -> Result<()> {
    for (name, source) in FRAMEWORKS {
        note_missing(root, name, install_one(root, name, source).err().as_deref())?;
    }
    Ok(())
}

/// Installs only the [`REFERENCES`], which takes no root.
pub(crate) fn install_references(root: &Path) -> Result<()> {
    install_only(root, &REFERENCES)
}

/// Installs those with these names.
pub(crate) fn install_only(root: &Path, names: &[&str]) -> Result<()> {
    for (name, source) in FRAMEWORKS.iter().filter(|(name, _)| names.contains(name)) {
        note_missing(root, name, install_one(root, name, source).err().as_deref())?;
    }
    Ok(())
}

fn install_one(root: &Path, name: &str, source: &Source) -> Result<()> {
    let tools = tools_dir(root);
    let (stamp, program, arguments, packages) = match source {
        Source::Debian(file, _) if Path::new(file).exists() => return Ok(()),
        Source::Conda(server) => return install_from_conda(root, server),
        Source::Tool(install) => return install(root),
        Source::Debian(_, package) => return install_debian_packages(root, &[package]),
        Source::Python(packages) => {
            let venv = tools.join("venv");
            let pip = venv.join("bin/pip").display().to_string();
            let arguments = ["install", "--quiet", "--disable-pip-version-check"].map(str::to_owned).to_vec();
            (Stamp::new(&venv, name, packages), pip, arguments, packages)
        }
        Source::Node(packages) => {
            let dir = tools.join("node");
            let prefix = format!("--prefix={}", dir.display());
            let arguments =
                ["install", &prefix, "--no-audit", "--no-fund", "--silent"].map(str::to_owned).to_vec();
            (Stamp::new(&dir, name, packages), "npm".to_owned(), arguments, packages)
        }
    };
    if stamp.holds() {
        return Ok(());
    }
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).chain(packages.iter().copied()).collect();
    run(root, &program, &arguments)?;
    stamp.write()
}
