"""S3 as the object store, through boto3.

The `store` uses a `client` that knows S3's error `codes`, and has its own connections
for `ranges` and `uploads`. `aws_clients` and `aws_credentials` also serve SQS and the
ruler.
"""
