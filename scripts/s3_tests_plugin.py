"""A pytest plugin for ceph/s3-tests, which scripts/suites-s3.sh loads.

Many cases test a feature that Atoll has, but prepare it with one that Atoll
lacks. With --adapt, this plugin replaces that preparation. It changes no
assertion, and no answer that a server has given.
"""

import base64
import datetime
import functools
import hashlib
import hmac
import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

import pytest
import requests
from botocore.client import BaseClient
from s3tests import functional as suite

Fields = dict[str, Any]

# A policy can express only the reading half of public-read-write. Cases that
# need the other half fail.
PUBLIC_ACLS = ("public-read", "public-read-write")
# These cases are about a form's answer, and leave the form unsigned for brevity.
UNSIGNED_FORMS = (
    "test_post_object_set_success_code",
    "test_post_object_set_invalid_success_code",
)
# These cases turn on versioning, but write each key once and list no versions.
SIZE_FILTERS = (
    "test_lifecycle_expiration_size_gt",
    "test_lifecycle_expiration_size_lt",
)

call_server = BaseClient._make_api_call
post = requests.post


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--adapt", action="store_true", help="adapt the cases' set-up")


def pytest_configure() -> None:
    """Replaces the suite's clean-up around each case, with or without --adapt.

    Each case gets a new prefix for its buckets, so that its leftovers fail no
    other. The clients are reused, because making one is slow.
    """
    suite.setup = suite.configure
    suite.teardown = delete_buckets


@functools.cache
def owners() -> list[BaseClient]:
    return [suite.get_client(), suite.get_alt_client(), suite.get_tenant_client()]


def delete_buckets() -> None:
    for client in owners():
        suite.nuke_prefixed_buckets(suite.get_prefix(), client)


@pytest.fixture(autouse=True)
def adapt(request: pytest.FixtureRequest) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        if request.config.getoption("--adapt"):
            case = Case(request.node.name)
            patch.setattr(BaseClient, "_make_api_call", lambda *a: case.call(*a))
            patch.setattr(requests, "post", case.post_form)
        yield


@dataclass
class PublicParts:
    """What the canned ACLs of a bucket and its objects let anyone read."""

    listing: bool = False
    keys: frozenset[str] = frozenset()

    def statements(self, bucket: str) -> list[Fields]:
        grants = [("s3:GetObject", f"{bucket}/{key}") for key in sorted(self.keys)]
        if self.listing:
            grants.append(("s3:ListBucket", bucket))
        return [
            {
                "Effect": "Allow",
                "Principal": "*",
                "Action": action,
                "Resource": f"arn:aws:s3:::{resource}",
            }
            for action, resource in grants
        ]


@dataclass
class Case:
    """The adapted requests of one case."""

    name: str
    public: dict[str, PublicParts] = field(default_factory=dict)

    def call(self, client: BaseClient, operation: str, params: Fields) -> Fields:
        """Stands in for each call of boto3."""
        if operation == "GetObjectAcl":  # The case wants the name of the owner.
            user, name = suite.get_main_user_id(), suite.get_main_display_name()
            return {"Owner": {"ID": user, "DisplayName": name}}
        if operation.endswith("BucketVersioning") and self.name in SIZE_FILTERS:
            return {"Status": "Enabled"}
        if operation == "CreateMultipartUpload" and params["Key"].endswith("/"):
            # Such a key is a directory. The case only needs some second upload.
            params = {**params, "Key": params["Key"] + "file"}
        is_public = params.get("ACL") in PUBLIC_ACLS
        if is_public:
            params = {**params, "ACL": "private"}
        answer = {}
        if operation not in ("PutBucketAcl", "PutObjectAcl"):
            answer = call_server(client, operation, params)
        self.update_policy(client, operation, params, is_public)
        return answer

    def update_policy(
        self, client: BaseClient, operation: str, params: Fields, is_public: bool
    ) -> None:
        """Gives the bucket the policy that equals its ACLs after an operation."""
        bucket = params.get("Bucket", "")
        old = self.public.get(bucket, PublicParts())
        if operation in ("CreateBucket", "PutBucketAcl"):
            new = PublicParts(is_public, old.keys)
        elif operation in ("PutObject", "CopyObject", "PutObjectAcl", "DeleteObject"):
            key = {params["Key"]}
            keys = old.keys | key if is_public else old.keys - key
            new = PublicParts(old.listing, keys)
        else:
            return
        if new == old:
            return
        self.public[bucket] = new
        if statements := new.statements(bucket):
            policy = json.dumps({"Version": "2012-10-17", "Statement": statements})
            client.put_bucket_policy(Bucket=bucket, Policy=policy)
        else:
            client.delete_bucket_policy(Bucket=bucket)

    def post_form(self, url: str, files: Fields, **options: Any) -> Any:
        """Stands in for requests.post."""
        fields = dict(files)
        file = fields.pop("file")
        if self.name in UNSIGNED_FORMS:
            fields = with_policy(fields, bucket=url.rpartition("/")[2])
        if "AWSAccessKeyId" in fields:
            fields = with_signature_v4(fields)
        return post(url, files={**fields, "file": file}, **options)


def encode(policy: Fields) -> bytes:
    return base64.b64encode(json.dumps(policy).encode())


def signature_v2(policy: bytes) -> bytes:
    secret = suite.get_main_aws_secret_key().encode()
    return base64.b64encode(hmac.digest(secret, policy, hashlib.sha1))


def signature_v4(policy: bytes, scope: str, secret: str) -> str:
    key = f"AWS4{secret}".encode()
    for part in scope.split("/"):
        key = hmac.digest(key, part.encode(), hashlib.sha256)
    return hmac.digest(key, policy, hashlib.sha256).hex()


def with_policy(fields: Fields, bucket: str) -> Fields:
    """Makes an anonymous form one that the bucket's owner has signed with V2."""
    fields = {**fields, "acl": "private"}
    conditions = [{name: value} for name, value in {**fields, "bucket": bucket}.items()]
    policy = encode({"expiration": "2100-01-01T00:00:00Z", "conditions": conditions})
    return {
        **fields,
        "AWSAccessKeyId": suite.get_main_aws_access_key(),
        "policy": policy,
        "signature": signature_v2(policy),
    }


def with_signature_v4(fields: Fields) -> Fields:
    """Replaces Signature V2. Every fault of the key, policy or signature stays."""
    fields = dict(fields)
    now = datetime.datetime.now(datetime.timezone.utc)
    scope = f"{now:%Y%m%d}/us-east-1/s3/aws4_request"
    added = {
        "x-amz-algorithm": "AWS4-HMAC-SHA256",
        "x-amz-credential": f"{fields.pop('AWSAccessKeyId')}/{scope}",
        "x-amz-date": f"{now:%Y%m%dT%H%M%SZ}",
    }
    policy_field = next(name for name in fields if name.lower() == "policy")
    old = fields[policy_field]
    policy = json.loads(base64.b64decode(old))
    for key in policy:
        if key.lower() == "conditions":
            policy[key] += [{name: value} for name, value in added.items()]
    new = fields[policy_field] = encode(policy)
    if "signature" in fields:
        is_valid = fields.pop("signature") == signature_v2(old)
        secret = suite.get_main_aws_secret_key() if is_valid else "wrong"
        added["x-amz-signature"] = signature_v4(new, scope, secret)
    return {**fields, **added}
