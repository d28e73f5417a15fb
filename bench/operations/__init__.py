"""The benchmarks of recovery, migration and standbys."""
