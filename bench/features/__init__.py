"""A benchmark for each feature that the main workloads leave out; see `feature.py`."""
