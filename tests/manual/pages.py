"""Runs the commands of a page of the manual as they are written.

Usage: pages.py PAGE SERVER, as the first process in new user, network, mount and process namespaces.
`docs/internals/packages.md` has the conventions.
"""

import fcntl
import os
import re
import socket
import struct
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PART = re.compile(r"^```(\w+)\n(.*?)^```$|^<!-- test: (.*?) -->$", re.MULTILINE | re.DOTALL)
MARK = "=== step "
SECONDS_MAX = 200
SIOCSIFFLAGS, IFF_UP = 0x8914, 1


def configure(text):
    return f"cat >> $CONFIG <<'END'\n{text}END"


def steps_of(page):
    """Each step is a shell script, and the lines that its output must have."""
    deployment = (ROOT / "docs/operate/deployment.md").read_text()
    steps = [(configure(PART.search(deployment)[2]), [])]
    end_of_commands = None
    for part in PART.finditer(page):
        language, text, scene = part.groups()
        if scene or language == "sh":
            steps.append((scene or text, []))
        elif language == "toml":
            steps.append((configure(text), []))
        elif language == "text" and part.start() - 2 == end_of_commands:
            steps[-1][1].extend(text.splitlines())
        end_of_commands = part.end() if language == "sh" else None
    return steps


def has_line(output, expected):
    pattern = ".*".join(re.escape(piece) for piece in expected.split("..."))
    return any(re.fullmatch(pattern, line.strip()) for line in output.splitlines())


def run(steps, server, scene):
    """Runs all steps in one shell, and returns the output of those that have ended well, and of one more."""
    for directory in ["bin", "home"]:
        (scene / directory).mkdir()
    (scene / "bin/hypercache").symlink_to(server)
    (scene / "bin/redis-cli").symlink_to(ROOT / ".tools/redis-8/bin/redis-cli")
    script = "".join(f"{text}\nprintf '\\n{MARK}\\n'\n" for text, _ in steps)
    venvs = [ROOT / ".tools" / name for name in ["python-adapter", "venv"]]
    environment = {
        "PATH": f"{scene}/bin:{os.environ['PATH']}:{ROOT}/.tools/redis-8/bin",
        "HOME": f"{scene}/home",
        "TMPDIR": str(scene),
        "SCENE": str(scene),
        # So pip finds that redis-py is installed, and needs no network.
        "PYTHONPATH": str(next(path for venv in venvs for path in venv.glob("lib/*/site-packages"))),
        "PIP_DISABLE_PIP_VERSION_CHECK": "1",
    }
    shell = ["timeout", str(SECONDS_MAX), "bash", "-c", f". '{ROOT}/tests/manual/machines.sh'\n{script}"]
    # A file, since nodes that outlive the shell would keep a pipe open.
    with open(scene / "output", "w") as output:
        subprocess.run(shell, cwd=scene / "home", env=environment, stdout=output, stderr=output, check=False)
    return (scene / "output").read_text().split(f"\n{MARK}\n")


def main(page, server):
    if os.getpid() != 1:
        sys.exit(__doc__)
    with socket.socket() as any_socket:
        fcntl.ioctl(any_socket, SIOCSIFFLAGS, struct.pack("16sH14x", b"lo", IFF_UP))
    steps = steps_of((ROOT / page).read_text())
    with tempfile.TemporaryDirectory(prefix="hypercache-manual-", ignore_cleanup_errors=True) as scene:
        outputs = run(steps, Path(server).resolve(), Path(scene))
        for number, ((text, expected), output) in enumerate(zip(steps, outputs, strict=False), 1):
            missing = [line for line in expected if not has_line(output, line)]
            if missing or number == len(outputs):
                logs = [log.read_text()[-2000:] for log in Path(scene).glob("*.log")]
                sys.exit("\n".join([f"FAIL {text}", f"missing: {missing}", output, *logs]))
            print(f"ok {text.splitlines()[0]}")


if __name__ == "__main__":
    main(*sys.argv[1:])
