"""Start servers, send requests, and measure what they cost.

`server`, `stores` and `delay_proxy` are what is measured; `client` and `connections`
send requests. The other modules are named for the program that they serve.
"""
