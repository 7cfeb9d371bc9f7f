"""Building blocks that know nothing about logs.

From low to high: `encoding` (bytes and columns), `kernels` (loops in C), `system`
(files and system calls), `runtime` (clock, logs, metrics, scheduling).
"""
