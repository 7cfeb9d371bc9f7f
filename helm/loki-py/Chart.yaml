apiVersion: v2
name: loki-py
description: A multi-tenant, Loki-compatible log store on Arrow and Parquet
type: application
# scripts/version copies both from pyproject.toml.
version: 0.6.0
appVersion: "0.6.0"
kubeVersion: ">=1.25.0-0"
keywords: [logs, logging, loki, logql, parquet]
