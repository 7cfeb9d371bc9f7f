"""The log exports of OpenTelemetry.

The `decoder` chooses between `proto` and `json`, with its `json_forms`. `batch` makes
entries of their records, and `values` prints attributes. `responses` encodes the
replies.
"""
