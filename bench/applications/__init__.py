"""Measures real applications on Kvorum and Valkey. `run` is the entry point, and loads.py lists the loads."""
