"""Azure Blob Storage or Google Cloud Storage as the object store, through obstore.

The `store` uses a `client`, which checks `responses` and has an `upload_watch`.
`azure_account` and `gcs_account` find the credentials. `gcs_requests` are made without
obstore.
"""
