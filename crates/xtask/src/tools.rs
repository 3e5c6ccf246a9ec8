//! Installs what tests and checks need, and only what is missing: system programs by the package manager,
//! everything else under `.tools/` of the checkout, where `git clean` finds it.

use crate::Result;
use crate::command::{cargo, on_path, output_of, run};
use crate::registries::{from_conda, from_pypi};
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

const CARGO_DENY_VERSION: &str = "0.22.3";

/// With the libraries that generate its requests, so that a seed keeps its meaning.
const SCHEMATHESIS_PACKAGES: &[&str] =
    &["schemathesis==4.32.5", "hypothesis==6.179.0", "jsonschema-rs==0.60.3"];

/// The nightly toolchain that Miri comes from, pinned: it is not in every one of them.
pub(crate) const MIRI_TOOLCHAIN: &str = "nightly-2026-11-13";

/// Programs that the scenarios of `test --full` call, with the Debian package each comes from.
const SYSTEM_PROGRAMS: &[(&str, &str)] = &[
    ("redis-server", "redis-server"),
    ("redis-benchmark", "redis-tools"),
    ("openssl", "openssl"),
    ("chromium", "chromium"),
    ("curl", "curl"),
    ("node", "nodejs"),
    ("npm", "npm"),
    ("python3", "python3-venv"),
    ("ip", "iproute2"),
    ("nft", "nftables"),
];

/// A program of conda-forge. Its servers have their own jemalloc, and are newer than Debian's.
pub(crate) struct CondaServer {
    /// Its directory among the tools.
    dir: &'static str,
    package: &'static str,
}

/// The reference for its own commands, and what `bench peers` compares with.
pub(crate) const VALKEY: CondaServer = CondaServer { dir: "valkey", package: "valkey-server=9.1.0" };
/// An S3 server.
pub(crate) const SEAWEEDFS: CondaServer = CondaServer { dir: "seaweedfs", package: "seaweedfs=4.18" };
/// What every reply is compared with.
pub(crate) const REDIS: CondaServer = CondaServer { dir: "redis-8", package: "redis-server=8.8.0" };
/// Renders the chart.
pub(crate) const HELM: CondaServer = CondaServer { dir: "helm", package: "kubernetes-helm=4.2.0" };
/// Builds the manual.
pub(crate) const MDBOOK: CondaServer = CondaServer { dir: "mdbook", package: "mdbook=0.5.2" };
/// Reads the Compose file.
pub(crate) const COMPOSE: CondaServer = CondaServer { dir: "compose", package: "docker-compose=5.5.1" };

/// Client libraries of other languages, pinned: a new release must not break an old commit.
const PYTHON_PACKAGES: &[&str] = &["redis==8.2.1"];
const RUFF_PACKAGES: &[&str] = &["ruff==0.17.8"];
const NODE_PACKAGES: &[&str] = &["ioredis@6.2.0", "puppeteer-core@26.3.0"];

/// The client under the Next.js adapter.
pub(crate) const NODE_REDIS: &str = "@redis/client@6.4.0";
const NODE_TYPES: &str = "@types/node@26.6.13";
/// What the Next.js adapter is tested in.
pub(crate) const NEXT_PACKAGES: &[&str] = &["next@16.5.3", "react@19.3.1", "react-dom@19.3.1", NODE_TYPES];
/// typescript-eslint needs the compiler as a library, which TypeScript 7 does not offer.
const ESLINT: &[&str] = &[
    "eslint@10.17.0",
    "@eslint/js@10.0.1",
    "globals@17.16.0",
    "typescript@6.0.3",
    "typescript-eslint@8.80.0",
];
/// tsc, with the types that it reads.
const TYPESCRIPT: &[&str] = &["typescript@7.1.2", NODE_TYPES, NODE_REDIS];
/// What builds, checks and runs the Python adapter.
const PYTHON_ADAPTER_PACKAGES: &[&str] = &[
    "redis==8.2.1",
    "django==5.2.20",
    "flit_core==4.2.0",
    "mypy==2.5.0",
    "django-stubs==5.2.9",
    "pydantic==2.14.4",
];

/// The tools directory of this checkout. Symlinks are resolved, because installers embed this path in what
/// they install and several checkouts may share one directory.
pub(crate) fn tools_dir(root: &Path) -> PathBuf {
    let dir = root.join(".tools");
    fs::read_link(&dir).map_or(dir, |target| root.join(target))
}

/// Installs the system programs and client libraries that scenarios need. Missing system programs take root.
pub(crate) fn install_clients(root: &Path) -> Result<()> {
    let installed =
        [install_system_programs(root), install_python_packages(root), install_node_packages(root)];
    let errors: Vec<String> = installed.into_iter().filter_map(Result::err).collect();
    if errors.is_empty() { Ok(()) } else { Err(errors.join("; ")) }
}

/// Records under `.tools/missing` why a tool is unavailable; `None` clears the record. Scenarios read these.
pub(crate) fn note_missing(root: &Path, name: &str, reason: Option<&str>) -> Result<()> {
    let dir = tools_dir(root).join("missing");
    let note = dir.join(name);
    let noted = match reason {
        Some(reason) => fs::create_dir_all(&dir).and_then(|()| fs::write(&note, reason)),
        None if note.exists() => fs::remove_file(&note),
        None => Ok(()),
    };
    noted.map_err(|error| format!("{}: {error}", note.display()))
}

/// The tools that are noted as missing, each with the reason.
pub(crate) fn missing(root: &Path) -> Result<Vec<(String, String)>> {
    let dir = tools_dir(root).join("missing");
    if !dir.exists() {
        return Ok(Vec::new());
    }
    let read =
        |note: fs::DirEntry| Ok((note.file_name().display().to_string(), fs::read_to_string(note.path())?));
    let notes = fs::read_dir(&dir).and_then(|notes| notes.map(|note| read(note?)).collect());
    notes.map_err(|error| format!("{}: {error}", dir.display()))
}

/// Where the programs of conda-forge's Redis are. It depends on OpenSSL, so `openssl` is among them.
fn redis_programs(root: &Path) -> PathBuf {
    tools_dir(root).join(REDIS.dir).join("bin")
}

/// Our `PATH`, followed by the programs that are installed in the checkout.
/// Fails when the path of the checkout cannot be part of a `PATH`.
pub(crate) fn path_for_tests(root: &Path) -> Result<OsString> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::join_paths(std::env::split_paths(&path).chain([redis_programs(root)]))
        .map_err(|error| format!("PATH for tests: {error}"))
}

/// The `cargo-deny` program, installed if this version is nowhere yet.
pub(crate) fn cargo_deny(root: &Path) -> Result<PathBuf> {
    let ours = tools_dir(root).join("bin/cargo-deny");
    let wanted = format!("cargo-deny {CARGO_DENY_VERSION}");
    for candidate in [ours.as_path(), Path::new("cargo-deny")] {
        let version = output_of(root, &candidate.display().to_string(), &["--version"]);
        if version.is_some_and(|version| version.trim() == wanted) {
            return Ok(candidate.to_path_buf());
        }
    }
    let tools = tools_dir(root).display().to_string();
    // Unoptimised and without its optional parts it builds in a minute on two cores, and checks just as well.
    let fast = ["--profile", "dev", "--config", "profile.dev.debug=false", "--no-default-features"];
    let mut arguments = vec!["install", "--locked", "cargo-deny", "--version", CARGO_DENY_VERSION];
    arguments.extend(["--root", &tools]);
    arguments.extend(fast);
    cargo(root, &arguments)?;
    Ok(ours)
}

/// Whether Miri's toolchain is installed, with the standard library's source. Downloads nothing.
pub(crate) fn has_miri(root: &Path) -> bool {
    let sysroot = output_of(root, "rustup", &["run", MIRI_TOOLCHAIN, "rustc", "--print", "sysroot"]);
    sysroot.is_some_and(|sysroot| {
        ["bin/cargo-miri", "lib/rustlib/src"].iter().all(|part| Path::new(sysroot.trim()).join(part).exists())
    })
}

/// Installs Miri's toolchain if it is not there yet.
pub(crate) fn install_miri(root: &Path) -> Result<()> {
    if has_miri(root) {
        return Ok(());
    }
    if !on_path("rustup") {
        return Err("Miri needs rustup, which is not on the path".to_owned());
    }
    let install =
        ["toolchain", "install", MIRI_TOOLCHAIN, "--profile", "minimal", "--component", "miri,rust-src"];
    run(root, "rustup", &install)
        .map_err(|error| format!("Miri's toolchain {MIRI_TOOLCHAIN} cannot be installed: {error}"))
}

fn install_system_programs(root: &Path) -> Result<()> {
    let mut missing: Vec<&str> = SYSTEM_PROGRAMS
        .iter()
        .filter(|(program, _)| !on_path(program))
        .map(|(_, package)| *package)
        .collect();
    if !Path::new("/usr/share/fonts/truetype").is_dir() && missing.contains(&"chromium") {
        missing.push("fonts-dejavu-core");
    }
    if missing.is_empty() { Ok(()) } else { install_debian_packages(root, &missing) }
}

/// Installs packages of the system.
pub(crate) fn install_debian_packages(root: &Path, packages: &[&str]) -> Result<()> {
    if !on_path("apt-get") {
        return Err(format!("please install by hand: {}", packages.join(", ")));
    }
    run(root, "apt-get", &["update", "-q"])?;
    let quiet = ["install", "--no-install-recommends", "-o", "Dpkg::Use-Pty=0", "-q", "-y"];
    run(root, "apt-get", &[&quiet[..], packages].concat())
}

/// Installs a server of conda-forge.
pub(crate) fn install_from_conda(root: &Path, server: &CondaServer) -> Result<()> {
    from_conda(root, server.dir, &[server.package]).map(drop)
}

/// Installs the libraries that build on search, in an environment of their own.
pub(crate) fn install_search_libraries(root: &Path) -> Result<()> {
    const PACKAGES: &[&str] = &[
        "redisvl==0.30.0",
        "langchain-redis==0.2.6",
        "langgraph==1.3.6",
        "langgraph-checkpoint-redis==0.5.2",
        "redis-om==1.2.0",
        "litellm==1.116.0",
        "redis==8.2.1",
        "tantivy==0.27.0",
    ];
    from_pypi(root, "search-libraries", "python", PACKAGES).map(drop)
}

/// Installs the source packages of RedisVL and redis-om, which have their tests, and what those need.
pub(crate) fn install_search_suites(root: &Path) -> Result<()> {
    const SOURCES: &[&str] = &["redisvl==0.30.0", "redis-om==1.2.0"];
    // PyPI's build of torch comes with gigabytes of libraries for graphics cards.
    const MODELS: &[&str] =
        &["python=3.12", "pip", "pytorch-cpu", "sentence-transformers=5.3", "libblas=*=*openblas"];
    const PACKAGES: &[&str] = &[
        "redis==8.2.1",
        "pytest==8.4.2",
        "pytest-asyncio==0.23.8",
        "sql-redis==0.7.1",
        "nltk==3.10.4",
        "fastmcp==3.3.1",
        "pydantic-settings==2.17.1",
        "email-validator==2.4.0",
    ];
    let dir = from_conda(root, "search-suites", MODELS)?;
    let (stamp, python) = (
        Stamp::new(&dir, "suites", &[SOURCES, PACKAGES].concat()),
        dir.join("bin/python").display().to_string(),
    );
    if stamp.holds() {
        return Ok(());
    }
    let pip = |arguments: &[&[&str]]| {
        run(
            &dir,
            &python,
            &[&["-m", "pip", "--quiet", "--disable-pip-version-check"], &arguments.concat()[..]].concat(),
        )
    };
    pip(&[&["install"], SOURCES, PACKAGES])?;
    pip(&[&["download", "--no-deps", "--no-binary=redisvl,redis-om"], SOURCES])?;
    for source in SOURCES {
        run(
            &dir,
            "tar",
            &["--extract", "--file", &format!("{}.tar.gz", source.replace('-', "_").replace("==", "-"))],
        )?;
    }
    stamp.write()
}

/// Installs Schemathesis, in an environment of its own.
pub(crate) fn install_schemathesis(root: &Path) -> Result<()> {
    from_pypi(root, "schemathesis", "schemathesis", SCHEMATHESIS_PACKAGES).map(drop)
}

fn install_python_packages(root: &Path) -> Result<()> {
    from_pypi(root, "venv", "clients", PYTHON_PACKAGES).map(drop)
}

pub(crate) fn install_node_packages(root: &Path) -> Result<()> {
    from_npm(root, "node", NODE_PACKAGES)
}

/// Installs eslint, and gives its `node_modules`.
pub(crate) fn eslint(root: &Path) -> Result<PathBuf> {
    from_npm(root, "eslint", ESLINT)?;
    Ok(tools_dir(root).join("eslint/node_modules"))
}

/// Likewise tsc.
pub(crate) fn typescript(root: &Path) -> Result<PathBuf> {
    from_npm(root, "typescript", TYPESCRIPT)?;
    Ok(tools_dir(root).join("typescript/node_modules"))
}

/// Installs Django and mypy, and gives the path of their Python.
pub(crate) fn adapter_python(root: &Path) -> Result<String> {
    let venv = from_pypi(root, "python-adapter", "adapter", PYTHON_ADAPTER_PACKAGES)?;
    Ok(venv.join("bin/python").display().to_string())
}

/// Installs ruff, and gives its path.
pub(crate) fn ruff(root: &Path) -> Result<String> {
    Ok(from_pypi(root, "ruff", "ruff", RUFF_PACKAGES)?.join("bin/ruff").display().to_string())
}

pub(crate) fn from_npm(root: &Path, name: &str, packages: &[&str]) -> Result<()> {
    let dir = tools_dir(root).join(name);
    let stamp = Stamp::new(&dir, "clients", packages);
    if stamp.holds() {
        return Ok(());
    }
    let prefix = dir.display().to_string();
    let mut arguments = vec!["install", "--prefix", &prefix, "--no-audit", "--no-fund", "--silent"];
    arguments.extend(packages);
    fs::create_dir_all(&dir).map_err(|error| format!("{prefix}: {error}"))?;
    run(root, "npm", &arguments)?;
    stamp.write()
}

/// A file that records which packages were installed into a directory, so that a changed pin reinstalls.
pub(crate) struct Stamp {
    path: PathBuf,
    content: String,
}

impl Stamp {
    /// Of the packages that `name` needs.
    pub(crate) fn new(dir: &Path, name: &str, packages: &[&str]) -> Stamp {
        Stamp { path: dir.join(format!("{name}.installed")), content: packages.join("\n") }
    }

    /// Whether exactly these are installed.
    pub(crate) fn holds(&self) -> bool {
        fs::read_to_string(&self.path).is_ok_and(|content| content == self.content)
    }

    /// Records that they are installed.
    pub(crate) fn write(&self) -> Result<()> {
        fs::write(&self.path, &self.content).map_err(|error| format!("{}: {error}", self.path.display()))
    }
}
