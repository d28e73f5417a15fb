"""What the benchmarks share: the client, the launcher of servers, the command line and the tables.

The checks in tests/clients and tests/applications use the launcher too.
"""
