"""Uses a bucket, whose prefix public/ anyone may read, with boto3's defaults."""

import io
import sys

import boto3
import urllib3
from botocore.config import Config

endpoint, bucket = sys.argv[1:]
s3 = boto3.client("s3", endpoint_url=endpoint)
http = urllib3.PoolManager(timeout=60)
key = "a b/ü+%~(1).txt"


def send(status, method, url, **options):
    answer = http.request(method, url, **options)
    assert answer.status == status, (method, url, answer.status, answer.data)
    return answer


def presign(call, **params):
    return s3.generate_presigned_url(call, {"Bucket": bucket, "Key": key, **params})


url = presign("put_object", ContentType="a/b", Metadata={"m": "x y"}, ACL="private")
send(200, "PUT", url, body=b"put", headers={"Content-Type": "a/b"})
name = 'attachment; filename="Q&A.txt"'
got = send(200, "GET", presign("get_object", ResponseContentDisposition=name))
assert (got.data, got.headers["Content-Disposition"]) == (b"put", name)
assert (got.headers["Content-Type"], got.headers["x-amz-meta-m"]) == ("a/b", "x y")
assert "Expires" not in got.headers
send(204, "DELETE", presign("delete_object"))

form = s3.generate_presigned_post(bucket, "/forms/${filename}")
fields = {**form["fields"], "file": ("f", b"form")}
send(403, "POST", form["url"], fields={**fields, "key": "elsewhere"})
send(403, "POST", form["url"], fields={**fields, "signature": "AAAA"})
got = send(204, "POST", form["url"], fields=fields)
assert got.headers["Location"] == f"{endpoint}/{bucket}/forms/f"

upload = s3.create_multipart_upload(Bucket=bucket, Key=key)["UploadId"]
send(200, "PUT", presign("upload_part", UploadId=upload, PartNumber=1), body=b"part")

large = bytes(range(256)) * (9 << 12)
s3.upload_fileobj(io.BytesIO(large), bucket, "/public/k", {"ACL": "public-read"})
assert send(200, "GET", f"{endpoint}/{bucket}/public/k").data == large

# After an empty object, botocore would hang and then repeat the next request.
s3.put_object(Bucket=bucket, Key="empty", Body=b"")
s3.put_object(Bucket=bucket, Key="next", Body=b"x", IfNoneMatch="*")
for name in "empty", "next":
    s3.delete_object(Bucket=bucket, Key=name)

old = boto3.client("s3", endpoint_url=endpoint, config=Config(signature_version="s3"))
for client in s3, old:
    client.put_object(Bucket=bucket, Key=key, Body=b"header")
    assert client.list_objects_v2(Bucket=bucket)["KeyCount"] == 3
    assert client.list_buckets()["Owner"] == client.get_bucket_acl(Bucket=bucket)["Owner"]
    grants = client.get_object_acl(Bucket=bucket, Key="public/k")["Grants"]
    assert [grant["Permission"] for grant in grants] == ["READ", "FULL_CONTROL"]
