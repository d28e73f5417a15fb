"""What the benchmarks share: the client, the launcher of servers, the command line and the tables."""
