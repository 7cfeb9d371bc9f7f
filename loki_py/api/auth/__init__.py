"""Authentication and authorization: identify caller and tenant, and check rights.

Who may do what: `tenants`, `rights`, `gates`, `access`, `policy_header`.
Credentials: `tokens`; of identity providers: `keys`, `provider_requests`, `discovery`,
`jwt_claims`, `issuers`. Browsers: `cookies`, `sessions`, `login`, `userinfo`, `sites`.
The record of it all: `audit`.
"""
