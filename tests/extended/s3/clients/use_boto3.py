"""Uses a gateway as a program with boto3 does. The directory `source` has the files to store."""

import hashlib
import os
import urllib.request
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

# Without this version, boto3 presigns URLs with Signature Version 2.
config = Config(signature_version="s3v4")
s3 = boto3.client("s3", endpoint_url=os.environ["AWS_ENDPOINT_URL"], config=config)


def error_of(operation, **arguments):
    try:
        operation(Bucket="boto", **arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]


def read(key, **arguments):
    return s3.get_object(Bucket="boto", Key=key, **arguments)["Body"].read()


s3.create_bucket(Bucket="boto")
files = {str(path.relative_to("source")): path.read_bytes() for path in Path("source").rglob("*") if path.is_file()}
for key, content in files.items():
    s3.upload_file(f"source/{key}", "boto", key)
    assert read(key, ChecksumMode="ENABLED") == content, key

pages = s3.get_paginator("list_objects_v2").paginate(Bucket="boto", PaginationConfig={"PageSize": 2})
listed = [(item["Key"], item["Size"]) for page in pages for item in page["Contents"]]
assert listed == sorted((key, len(content)) for key, content in files.items()), listed
assert s3.head_object(Bucket="boto", Key="large")["ETag"].endswith('-2"')
assert read("large", Range="bytes=8388600-8388619") == files["large"][8388600:8388620]

for algorithm in ["CRC32", "SHA1", "SHA256"]:
    stored = s3.put_object(Bucket="boto", Key="note", Body=b"text", ChecksumAlgorithm=algorithm, Metadata={"by": "me"})
    found = s3.head_object(Bucket="boto", Key="note", ChecksumMode="ENABLED")
    assert found[f"Checksum{algorithm}"] == stored[f"Checksum{algorithm}"], found
    assert (found["ETag"], found["Metadata"]) == (f'"{hashlib.md5(b"text").hexdigest()}"', {"by": "me"}), found

s3.copy({"Bucket": "boto", "Key": "large"}, "boto", "copy")
assert read("copy") == files["large"]
url = s3.generate_presigned_url("get_object", {"Bucket": "boto", "Key": "note"})
assert urllib.request.urlopen(url).read() == b"text"

s3.delete_objects(Bucket="boto", Delete={"Objects": [{"Key": "note"}, {"Key": "copy"}]})
assert error_of(s3.get_object, Key="note") == "NoSuchKey"
assert error_of(s3.delete_bucket) == "BucketNotEmpty"

# With its defaults, boto3 signs links and forms with Signature Version 2. Python sends headers in Latin-1.
usual = boto3.client("s3", endpoint_url=os.environ["AWS_ENDPOINT_URL"], region_name="us-east-1")


def status_of(url, **arguments):
    try:
        return urllib.request.urlopen(urllib.request.Request(url, **arguments)).status
    except urllib.error.HTTPError as error:
        return error.code


def link(operation, seconds=60, **arguments):
    url = usual.generate_presigned_url(operation, {"Bucket": "boto", "Key": "linked", **arguments}, seconds)
    assert "AWSAccessKeyId=" in url, url
    return url


upload = {"method": "PUT", "data": b"linked", "headers": {"Content-Type": "text/plain"}}
assert status_of(link("put_object", ContentType="text/plain", Metadata={"a": "b"}), **upload) == 200
assert status_of(link("get_object")) == 200 and s3.head_object(Bucket="boto", Key="linked")["Metadata"] == {"a": "b"}
for forged in ["&attributes", "&retention=1", "&acl&acl", "&x-amz-meta-c=d", "&tagging"]:
    assert status_of(link("get_object") + forged) in (400, 403), forged
hidden = link("get_object", ResponseContentType="a/b", VersionId="null").replace("&versionId=", "%26versionId%3D")
assert "%26versionId" not in hidden or status_of(hidden) in (400, 403)
assert status_of(link("get_object", -5)) == status_of(link("get_object", 8 * 86400)) == 403
assert status_of(link("head_object"), method="HEAD") == 200
begun = {"Key": "parted", "UploadId": s3.create_multipart_upload(Bucket="boto", Key="parted")["UploadId"]}
assert status_of(link("upload_part", **begun, PartNumber=1), **upload | {"headers": {"Content-Type": ""}}) == 200
assert status_of(link("abort_multipart_upload", **begun), method="DELETE") == 204

# Version 2 does not sign these subresources, so their holder can leave them out.
s3.create_bucket(Bucket="vault", ObjectLockEnabledForBucket=True)
s3.put_object(Bucket="vault", Key="linked", Body=b"secret")
for url, word, method in [
    (link("get_object_retention", Bucket="vault"), "retention", "GET"),
    (link("put_object_legal_hold", Bucket="vault"), "legal-hold", "PUT"),
    (link("get_object_attributes", ObjectAttributes=["ETag"]), "attributes", "GET"),
    (usual.generate_presigned_url("get_public_access_block", {"Bucket": "boto"}), "publicAccessBlock", "GET"),
    (usual.generate_presigned_url("delete_public_access_block", {"Bucket": "boto"}), "publicAccessBlock", "DELETE"),
]:
    assert f"?{word}&" in url and status_of(url.replace(f"?{word}&", "?"), method=method) == 403, url
assert status_of(link("delete_object"), method="DELETE") == 403

form = usual.generate_presigned_post("boto", "formed", ExpiresIn=60)
assert "signature" in form["fields"], form
parts = [f'--edge\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n' for name, value in form["fields"].items()]
parts.append('--edge\r\nContent-Disposition: form-data; name="file"; filename="f"\r\n\r\nformed\r\n--edge--\r\n')
headers = {"Content-Type": "multipart/form-data; boundary=edge"}
assert status_of(form["url"], data="".join(parts).encode(), headers=headers) == 204 and read("formed") == b"formed"

usual.put_object(Bucket="boto", Key="named", Body=b"x", ContentDisposition='attachment; filename="\u00fc.txt"')
assert usual.head_object(Bucket="boto", Key="named")["ContentDisposition"].encode("latin-1") in (
    b'attachment; filename="\xfc.txt"',
    b'attachment; filename="\xc3\xbc.txt"',
)
