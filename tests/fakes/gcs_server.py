"""MinIO in the place of Google Cloud Storage, whose XML API resembles S3's."""

import json

from fakes.minio_server import MinioServer


class GcsServer(MinioServer):
    """Its buckets are open to anonymous requests, as it knows no tokens of Google."""

    def new_bucket(self) -> str:
        name = super().new_bucket()
        statement = {
            "Effect": "Allow",
            "Principal": "*",
            "Action": "s3:*",
            "Resource": [f"arn:aws:s3:::{name}", f"arn:aws:s3:::{name}/*"],
        }
        policy = {"Version": "2012-10-17", "Statement": [statement]}
        client = self.client()
        client.put_bucket_policy(Bucket=name, Policy=json.dumps(policy))
        client.close()
        return name

    def service_account(self, *, port: int | None = None) -> str:
        empty = dict.fromkeys(["client_email", "private_key", "private_key_id"], "")
        url = f"http://127.0.0.1:{port or self.port}"
        return json.dumps({"gcs_base_url": url, "disable_oauth": True, **empty})

    def settings(self, bucket: str, *, port: int | None = None) -> dict[str, str]:
        return {
            "common.storage.gcs.bucket_name": bucket,
            # Quoted, because the values of settings are read as YAML.
            "common.storage.gcs.service_account": json.dumps(
                self.service_account(port=port)
            ),
        }

    def environment(self) -> dict[str, str]:
        path = self._folder / "credentials.json"
        path.write_text(self.service_account())
        return {"GOOGLE_APPLICATION_CREDENTIALS": str(path)}
