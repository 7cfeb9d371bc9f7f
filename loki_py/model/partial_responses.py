"""The words by which the store and its clients agree on partial responses. Pure."""

PARAMETER = "allow_partial_response"

OFFER = f"{PARAMETER}=true"
"""Is part of an error if this parameter would have avoided it."""

WARNING_PREFIX = "partial response: "
"""Begins the warning of a result that may lack entries: those of absent ingesters, or
lost ones."""
