"""What the pods of the Helm chart ask of Kubernetes.

`api` sends the requests. `scale` tells a stopping ingester whether it will return.
`rollout` replaces outdated pods, in the order that `replacement` chooses.
"""
