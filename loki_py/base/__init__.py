"""Building blocks on bytes, columns and the system, below the types of `model`.

From low to high: `time_units`, `encoding` (bytes and columns), `kernels` (loops in C,
among them the parsers of pushes and lines), `system` (files and system calls),
`runtime` (clock, logs, metrics, scheduling).
"""
