"""An S3 server (moto) on 127.0.0.1 that checks signatures.

s3.py serve PORT BUCKET KEYS  writes "ID SECRET" to the file KEYS when the server is ready
s3.py list PORT BUCKET KEYS   prints "KEY BYTES ETAG" for each object
"""

import json
import logging
import os
import signal
import sys
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config

USER = "tidelog"
POLICY = {
    "Version": "2012-10-17",
    "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}],
}


def client(service: str, port: int, key_id: str, secret: str) -> Any:
    return boto3.client(
        service,
        endpoint_url=f"http://127.0.0.1:{port}",
        region_name="us-east-1",
        aws_access_key_id=key_id,
        aws_secret_access_key=secret,
        config=Config(proxies={}),
    )


def serve(port: int, bucket: str, keys: Path) -> None:
    # Importing moto takes a second, which `list` need not spend.
    from moto import settings
    from moto.server import ThreadedMotoServer

    logging.basicConfig(level=logging.INFO)
    ThreadedMotoServer("127.0.0.1", port, verbose=False).start()
    client("s3", port, "setup", "setup").create_bucket(Bucket=bucket)
    iam = client("iam", port, "setup", "setup")
    iam.create_user(UserName=USER)
    iam.put_user_policy(
        UserName=USER, PolicyName="s3", PolicyDocument=json.dumps(POLICY)
    )
    key = iam.create_access_key(UserName=USER)["AccessKey"]
    settings.INITIAL_NO_AUTH_ACTION_COUNT = 0
    keys.write_text(f"{key['AccessKeyId']} {key['SecretAccessKey']}\n")
    signal.pause()


def list_objects(port: int, bucket: str, keys: Path) -> None:
    s3 = client("s3", port, *keys.read_text().split())
    for found in s3.list_objects_v2(Bucket=bucket).get("Contents", []):
        print(found["Key"], found["Size"], found["ETag"].strip('"'))


def main() -> None:
    # The SDK must use neither the user's configuration nor a metadata service.
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        del os.environ[name]
    os.environ.update(
        AWS_EC2_METADATA_DISABLED="true",
        AWS_CONFIG_FILE=os.devnull,
        AWS_SHARED_CREDENTIALS_FILE=os.devnull,
    )
    command, port, bucket, keys = sys.argv[1:]
    {"serve": serve, "list": list_objects}[command](int(port), bucket, Path(keys))


if __name__ == "__main__":
    main()
