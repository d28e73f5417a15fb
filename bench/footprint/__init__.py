"""The benchmarks of what a node takes of memory and disk."""
