"""Prints the licences of the crates that are compiled into the binary, and of the C code that they bring."""

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

LICENCE_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)
# The terms of these are in Kvorum's own LICENSE, so a crate under them need not bring a copy.
KNOWN_TERMS = re.compile(r"(MIT|Apache-2\.0)( OR .*|/.*)?")
# A build dependency whose code ends up in the binary.
LUA = "lua-src"
HEADING = """\
Kvorum includes Rust's standard library (MIT OR Apache-2.0, copyright the Rust Project Developers) and these crates.
Where a crate has no licence file of its own, the terms of MIT and Apache-2.0 are in the file "copyright".
"""


def cargo(*words: str) -> str:
    return subprocess.check_output(["cargo", *words, "--locked", "--quiet"], text=True)


def included_crates() -> list[dict[str, Any]]:
    # Unlike `cargo metadata`, `cargo tree` leaves out what only tests, macros and unused features need.
    tree = cargo("tree", "--package", "kvorum", "--edges", "normal,no-proc-macro", "--prefix", "none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    packages = json.loads(cargo("metadata", "--format-version", "1", "--filter-platform", "host-tuple"))["packages"]
    # The workspace's own crates have no source.
    crates = [crate for crate in packages if crate["source"]]
    return [crate for crate in crates if (crate["name"], f"v{crate['version']}") in linked or crate["name"] == LUA]


def licence_texts(crate: dict[str, Any]) -> list[str]:
    folder = Path(crate["manifest_path"]).parent
    files = sorted(file for file in folder.rglob("*") if not file.relative_to(folder).parts[0].startswith("test"))
    licences = [file for file in files if file.is_file() and LICENCE_FILE.match(file.name) and file.suffix != ".rs"]
    return [file.read_text(errors="replace").strip() for file in licences]


def main() -> None:
    users: dict[str, list[str]] = defaultdict(list)
    print(HEADING)
    for crate in included_crates():
        title, texts = f"{crate['name']} {crate['version']}", licence_texts(crate)
        if not texts and not KNOWN_TERMS.fullmatch(crate["license"] or ""):
            sys.exit(f"{title} is under {crate['license']} and has no licence file")
        authors = "" if texts else f", by {', '.join(crate['authors']) or 'its authors'}"
        print(f"{title}: {crate['license']}{authors}")
        for text in dict.fromkeys(texts):
            users[text].append(title)
    for text, titles in users.items():
        print(f"\n{'=' * 80}\n" + "\n".join(titles) + f"\n{'=' * 80}\n\n{text}")


if __name__ == "__main__":
    main()
