"""Who is calling, for which tenant, and whether that is allowed.

Reading order: `tenants`, `access`, `tokens`, `cookies`, `sites`, `audit`.
"""
