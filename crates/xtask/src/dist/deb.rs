//! The Debian package, with the systemd unit and its user.

use super::contents::normalise_modes;
use super::installed::{self, Server, TIMEOUT};
use super::{Contents, Format, VERSION, expect};
use crate::Result;
use crate::command::{command, run, run_command};
use crate::files::{self, at, temp_dir, text};
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

pub(super) const FORMAT: Format = Format {
    name: "deb",
    programs: &[("dpkg-shlibdeps", "dpkg-dev"), ("systemd-analyze", "systemd")],
    build,
    check,
};

const CONFIG: &str = "etc/hypercache/hypercache.toml";
const DATA: &str = "var/lib/hypercache";
const UNIT: &str = "usr/lib/systemd/system/hypercache.service";

fn build(contents: &Contents, out: &Path) -> Result<PathBuf> {
    let temporary = temp_dir("deb")?;
    let dir = temporary.path();
    let tree = dir.join("debian/hypercache");
    files::copy(&contents.packaging.join("hypercache.toml"), &tree.join(CONFIG))?;
    run(&tree, "cp", &["-R", &text(contents.prefix.path()), "usr"])?;
    run(&tree, "cp", &["-R", &text(&contents.packaging.join("deb")), "DEBIAN"])?;
    run(&tree.join("usr/share/zsh"), "mv", &["site-functions", "vendor-completions"])?;
    let sums = run_command(command(&tree, "find").args(["usr", "-type", "f", "-exec", "md5sum", "{}", "+"]))?;
    files::write(&tree.join("DEBIAN/md5sums"), &sums)?;

    // dpkg-shlibdeps expects to run in a source package.
    files::write(&dir.join("debian/control"), "Source: hypercache\n")?;
    let libraries =
        run_command(command(dir, "dpkg-shlibdeps").arg("-O").arg(tree.join("usr/bin/hypercache")))?;
    let architecture = run_command(command(dir, "dpkg").arg("--print-architecture"))?;
    let size = run_command(command(&tree, "du").args(["-sk", "--apparent-size"]))?;
    // In Debian's order a pre-release is marked by a tilde.
    let version = VERSION.replacen('-', "~", 1);
    let control = files::read(&tree.join("DEBIAN/control"))?
        .replace("@VERSION@", &version)
        .replace("@ARCHITECTURE@", architecture.trim())
        .replace("@SIZE@", size.split_whitespace().next().unwrap_or_default())
        .replace("@LIBRARIES@", libraries.trim().trim_start_matches("shlibs:Depends="));
    files::write(&tree.join("DEBIAN/control"), &control)?;

    normalise_modes(&tree)?;
    let file = out.join(format!("hypercache_{version}_{}.deb", architecture.trim()));
    run(&tree, "dpkg-deb", &["--root-owner-group", "-Zgzip", "-z6", "--build", ".", &text(&file)])?;
    Ok(file)
}

/// Installs, upgrades and purges the package in a root directory of its own. That takes root.
fn check(file: &Path) -> Result<()> {
    let temporary = temp_dir("deb-root")?;
    let root = temporary.path();
    files::write(&root.join("var/lib/dpkg/status"), "")?;
    normalise_modes(root)?;
    let (own_root, log) =
        (format!("--root={}", root.display()), format!("--log={}/dpkg.log", root.display()));
    // Minimal systems tell dpkg to leave documentation out.
    let options = [own_root.as_str(), &log, "--force-depends,script-chrootless", "--path-include=*"];
    let dpkg = |action: &[&str]| run(root, "dpkg", &[&options[..], action].concat());
    dpkg(&["--install", &text(file)])?;
    installed::check_companions(&root.join("usr"))?;
    installed::check_demo(&root.join("usr"))?;
    check_unit(root)?;
    check_service(root)?;

    let changed = files::read(&root.join(CONFIG))?;
    dpkg(&["--install", &text(file)])?;
    expect("the configuration after an upgrade", &files::read(&root.join(CONFIG))?, changed.trim())?;
    dpkg(&["--purge", "hypercache"])?;
    if root.join(CONFIG).exists() || files::list(&root.join(DATA))?.is_empty() {
        return Err("a purge must remove the configuration and keep the data".to_owned());
    }
    Ok(())
}

/// systemd understands every line of the unit, and rates its exposure at 2 of 10 or less.
fn check_unit(root: &Path) -> Result<()> {
    let unit = root.join("hypercache.service");
    let moved = format!("ExecStart={}/usr/bin/", root.display());
    files::write(&unit, &files::read(&root.join(UNIT))?.replace("ExecStart=", &moved))?;
    run(root, "systemd-analyze", &["verify", "--man=no", "--recursive-errors=no", &text(&unit)])?;
    let rate = ["security", "--offline=yes", "--threshold=20", &text(&unit)];
    let rating = run_command(command(root, "systemd-analyze").args(rate))?;
    println!("{}", rating.trim().lines().last().unwrap_or_default());
    Ok(())
}

/// Runs the unit's command as the package's user, and listens for notifications as systemd would.
fn check_service(root: &Path) -> Result<()> {
    let (data, config, address) = (root.join(DATA), root.join(CONFIG), root.join("notify"));
    let owner = at(&data, data.metadata())?;
    if owner.uid() == 0 || at(&config, config.metadata())?.mode() & 0o007 != 0 {
        return Err("the data must not belong to root, nor the configuration be open to others".to_owned());
    }
    let socket = at(&address, UnixDatagram::bind(&address))?;
    at(&address, chown(&address, Some(owner.uid()), None).and(socket.set_read_timeout(Some(TIMEOUT))))?;
    let await_state = |state: &str| loop {
        let mut message = [0; 1024];
        let len = socket.recv(&mut message).map_err(|error| format!("waiting for {state}: {error}"))?;
        if String::from_utf8_lossy(&message[..len]).lines().any(|line| line == state) {
            return Result::Ok(());
        }
    };

    let unit = files::read(&root.join(UNIT))?;
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart=hypercache "));
    // Its absolute paths become relative to our root.
    let arguments =
        line.ok_or("the unit has no ExecStart")?.split(' ').map(|word| word.trim_start_matches('/'));
    let mut service = command(root, &text(&root.join("usr/bin/hypercache")));
    service.args(arguments).arg("--dir").arg(&data).env("NOTIFY_SOCKET", &address);
    let server = Server::start(service.uid(owner.uid()).gid(owner.gid()))?;
    await_state("READY=1")?;
    server.check_has_memory_limit()?;
    for change in ["CONFIG SET maxclients 99", "CONFIG REWRITE"] {
        expect(change, &server.ask(change)?, "+OK")?;
    }
    server.stop()?;
    await_state("STOPPING=1")
}
