"""The benchmark of hit ratios."""
