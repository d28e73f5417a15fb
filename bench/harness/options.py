"""The flags that the benchmarks have in common."""

import argparse
import os
import shutil


def program(text: str) -> str:
    """The absolute path of a program that is given by its path, or by a name on PATH."""
    if not (path := shutil.which(os.path.abspath(text)) or shutil.which(text)):
        raise argparse.ArgumentTypeError(f"{text} is not a program")
    return os.path.abspath(path)


def make_parser(description: str | None, port: int) -> argparse.ArgumentParser:
    """A parser with --kvorum and --port."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kvorum", type=program, default="target/release/kvorum", help="default: %(default)s")
    parser.add_argument("--port", type=int, default=port, help="the lowest of the servers' ports; default: %(default)s")
    return parser
