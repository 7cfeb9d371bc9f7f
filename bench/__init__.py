"""Benchmarks; README.md has their methods and results.

The programs are `mixed`, `live`, `soak`, `compare` and `feature`. They use the packages
`workloads`, `support` and `features`.
"""
