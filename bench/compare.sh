#!/usr/bin/env bash
# Compares Kvorum with Valkey and Redis on this machine. See --help and bench/README.md.
exec python3 "$(dirname "$0")/compare.py" "$@"
