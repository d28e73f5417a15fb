"""The wide sweep: every family of commands beside Valkey and Redis. main.py describes its modes."""
