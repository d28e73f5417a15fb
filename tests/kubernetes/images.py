"""Writes the images as archives for containerd, because the test has neither a registry nor base images.

Kvorum's image has the settings and files that the Dockerfile's last stage names, over a few of this machine's programs.
"""

import hashlib
import io
import json
import platform
import re
import shutil
import tarfile
from pathlib import Path

from programs import ROOT, Json, issue_certificate, run

REGISTRY = "localhost"
PAUSE = f"{REGISTRY}/pause:1"
APPLICATION = f"{REGISTRY}/application:1"
BASE_PROGRAMS = ["sh", "sleep", "cat", "ls", "id"]


def folder(scratch: Path) -> Path:
    return scratch / "images"


def public_authority(scratch: Path) -> Path:
    """The authority that stands for those of Debian's package ca-certificates."""
    return scratch / "public-authority"


def build(scratch: Path, kvorum: Path) -> None:
    folder(scratch).mkdir()
    base = {"/etc/nsswitch.conf": b"hosts: files dns\n"}
    for name in BASE_PROGRAMS:
        base |= with_libraries(Path(shutil.which(name) or name), f"/bin/{name}")
    idle: Json = {"User": "1000:1000", "Entrypoint": ["sh", "-c", "trap exit TERM; sleep infinity & wait"]}
    write_archive(folder(scratch) / "idle.tar", [PAUSE, APPLICATION], base, idle)

    stage = (ROOT / "Dockerfile").read_text().split("\nFROM ")[-1].replace("\\\n", "")
    files = dict(base)
    for line in re.findall(r"^COPY (.*)", stage, re.MULTILINE):
        source, target = line.split()[-2:]
        if source.endswith("/kvorum"):
            files |= with_libraries(kvorum, target)
        elif "--from=" not in line:
            files[target] = (ROOT / source).read_bytes()
    issue_certificate(public_authority(scratch))
    if re.search(r"^RUN .*apt-get install [^&]*\bca-certificates\b", stage, re.MULTILINE):
        files["/etc/ssl/certs/ca-certificates.crt"] = public_authority(scratch).with_suffix(".crt").read_bytes()
    last = dict(re.findall(r"^([A-Z]+) (.*)", stage, re.MULTILINE))
    settings: Json = {
        "User": last["USER"],
        "Env": last["ENV"].split(),
        "WorkingDir": last["WORKDIR"],
        "Volumes": {last["VOLUME"]: {}},
        "StopSignal": last["STOPSIGNAL"],
        "Entrypoint": json.loads(last["ENTRYPOINT"]),
        "Cmd": json.loads(last["CMD"]),
    }
    (release,) = re.findall(r"^appVersion: (.*)", (ROOT / "conf/helm/kvorum/Chart.yaml").read_text(), re.MULTILINE)
    write_archive(folder(scratch) / "kvorum.tar", [f"{REGISTRY}/kvorum:{release}"], files, settings)


def with_libraries(program: Path, target: str) -> dict[str, bytes]:
    libraries = re.findall(r"(/\S+) \(0x", run("ldd", program))
    return {target: program.read_bytes()} | {path: Path(path).read_bytes() for path in libraries}


def write_archive(path: Path, tags: list[str], files: dict[str, bytes], settings: Json) -> None:
    """The format is that of `docker save`, with one layer."""
    layer = tar_of(files)
    config = {
        "os": "linux",
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
        "config": settings | {"Env": ["PATH=/usr/local/bin:/bin", *settings.get("Env", [])]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "Layers": ["layer.tar"], "RepoTags": tags}]
    documents = {"config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    path.write_bytes(tar_of({"layer.tar": layer} | documents))


def tar_of(files: dict[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(name.lstrip("/"))
            member.size, member.mode = len(content), 0o755
            archive.addfile(member, io.BytesIO(content))
    return buffer.getvalue()
