//! The OCI image. It has no base: only the server, the shared libraries that it links, and a few files.

use super::contents::{LICENCE, OTHER_LICENCES, normalise_modes};
use super::installed::Server;
use super::{Contents, Format, VERSION, dns, expect, stem};
use crate::Result;
use crate::command::{command, run, run_command};
use crate::files::{self, temp_dir, text};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub(super) const FORMAT: Format = Format { name: "image", programs: &[("buildah", "buildah")], build, check };

/// The public root certificates. The machine's own bundle may hold private ones too.
const ROOT_CERTIFICATES: &str = "/usr/share/ca-certificates/mozilla";
/// What glibc before 2.34 loads at run time to resolve names.
const RESOLVER_LIBRARIES: &[&str] = &["libnss_files.so.2", "libnss_dns.so.2", "libresolv.so.2"];
const LIBRARY_LICENCES: &[&str] = &["/usr/share/doc/libc6/copyright", "/usr/share/doc/libgcc-s1/copyright"];

/// buildah with its storage in `dir`. It needs neither overlay mounts nor a container runtime.
fn buildah(dir: &Path, arguments: &[&str]) -> Command {
    let mut buildah = command(dir, "buildah");
    buildah.arg("--root").arg(dir.join("storage")).arg("--runroot").arg(dir.join("run"));
    buildah.arg("--storage-driver=vfs").args(arguments);
    buildah
}

fn build(contents: &Contents, out: &Path) -> Result<PathBuf> {
    let temporary = temp_dir("image")?;
    let dir = temporary.path();
    let (context, sources) = (dir.join("context"), contents.packaging.join("image"));
    let root = context.join("root");
    for path in ["bin/hypercache", LICENCE, OTHER_LICENCES] {
        files::copy(&contents.prefix.path().join(path), &root.join("usr").join(path))?;
    }
    let libraries = libraries_of(&root.join("usr/bin/hypercache"))?;
    for path in libraries.iter().map(String::as_str).chain(LIBRARY_LICENCES.iter().copied()) {
        files::copy(Path::new(path), &root.join(path.trim_start_matches('/')))?;
    }
    run(&root, "cp", &["-R", &text(&sources.join("etc")), "."])?;
    let certificates = files::list(Path::new(ROOT_CERTIFICATES))?;
    let certificates = certificates.iter().map(|path| files::read(path)).collect::<Result<Vec<_>>>()?;
    files::write(&root.join("etc/ssl/certs/ca-certificates.crt"), &certificates.join("\n"))?;
    run(&context, "mkdir", &["-p", "owned/data", "root/tmp"])?;
    normalise_modes(&context)?;
    run(&root, "chmod", &["1777", "tmp"])?;

    let (name, version) = (format!("hypercache:{VERSION}"), format!("--build-arg=VERSION={VERSION}"));
    let recipe = text(&sources.join("Containerfile"));
    run_command(&mut buildah(
        dir,
        &["build", "--isolation=chroot", &version, "-t", &name, "-f", &recipe, "context"],
    ))?;
    let file = out.join(format!("{}.oci.tar", stem()));
    run_command(&mut buildah(
        dir,
        &["push", "--quiet", &name, &format!("oci-archive:{}:{name}", file.display())],
    ))?;
    // Without root, only buildah can remove the files of other users.
    run_command(&mut buildah(dir, &["rmi", &name]))?;
    Ok(file)
}

/// The paths of the dynamic loader and of the shared libraries that a program needs.
fn libraries_of(program: &Path) -> Result<Vec<String>> {
    let listing = run_command(Command::new("ldd").arg(program).env_remove("LD_LIBRARY_PATH"))?;
    let linked: Vec<&str> = listing.split_whitespace().filter(|word| word.starts_with('/')).collect();
    let libc =
        linked.iter().find(|path| path.ends_with("/libc.so.6")).ok_or("the server does not link glibc")?;
    let loaded = RESOLVER_LIBRARIES.iter().map(|name| text(&Path::new(libc).with_file_name(name)));
    Ok(linked.iter().map(ToString::to_string).chain(loaded).collect())
}

/// Checks what the Helm chart and the Compose file rely on. That takes root.
fn check(file: &Path) -> Result<()> {
    const SETTINGS: &str = "{{with .OCIv1.Config}}{{.Entrypoint}} {{.Cmd}} {{.User}} {{.WorkingDir}}{{end}}";
    let temporary = temp_dir("container")?;
    let dir = temporary.path();
    let output = |arguments: &[&str]| run_command(&mut buildah(dir, arguments));
    output(&["from", "--quiet", "--name=node", &format!("oci-archive:{}", file.display())])?;
    let settings = output(&["inspect", "--format", SETTINGS, "node"])?;
    expect("the image's settings", &settings, "[/usr/bin/hypercache] [server] 65532:65532 /data")?;

    let resolver = dir.join("resolv.conf");
    files::write(&resolver, &format!("nameserver {}\nsearch {}\n", dns::start()?, dns::DOMAIN))?;
    run(dir, "chmod", &["644", "resolv.conf"])?;
    let volume = format!("--volume={}:/etc/resolv.conf:ro", resolver.display());
    let inside = |arguments: &[&str]| {
        let mut run = buildah(dir, &["run", "--isolation=chroot", &volume, "node", "--", "hypercache"]);
        run.args(arguments);
        run
    };
    run_command(inside(&["demo", "--once"]).stdout(Stdio::inherit()))?;
    let server = Server::start(&mut inside(&["server"]))?;
    server.check_has_memory_limit()?;
    let port = server.port.to_string();
    run_command(&mut inside(&[
        "bench",
        "--host",
        dns::HOST,
        "--port",
        &port,
        "--requests=100",
        "--warmup=0",
    ]))?;
    server.stop()?;

    let data = Path::new(output(&["mount", "node"])?.trim()).join("data");
    let written = files::list(&data)?.pop().ok_or("the server wrote nothing to /data")?;
    let owner = run_command(command(dir, "stat").arg("--format=%u:%g").arg(written))?;
    expect("the owner of the node's files", &owner, "65532:65532")
}
