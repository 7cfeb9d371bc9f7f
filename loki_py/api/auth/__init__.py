"""Authentication and authorization: identify caller and tenant, and check rights.

Reading order: `tenants`, `access`, `tokens`, `cookies`, `sites`, `audit`.
"""
