"""The benchmarks of what requests cost."""
