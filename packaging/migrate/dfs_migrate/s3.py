"""Reads buckets and objects through a gateway. Python's own library has no S3 client."""

import hashlib
import hmac
import http.client
import threading
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from urllib.parse import quote, unquote_plus, urlsplit
from xml.etree import ElementTree

from .program import Failure, Json

ATTEMPTS = 6
SILENCE_SECONDS = 120
BLOCK_BYTES = 1 << 20
EMPTY_DIGEST = hashlib.sha256().hexdigest()


@dataclass(frozen=True)
class Reply:
    status: int
    headers: dict[str, str]
    # The body, or only its digest.
    body: bytes


@dataclass(frozen=True)
class Gateway:
    endpoint: str
    region: str
    key: str
    secret: str = field(repr=False)
    _thread: threading.local = field(default_factory=threading.local, init=False, repr=False)

    def send(
        self, method: str, path: str, query: Mapping[str, str], hashes_body: bool = False
    ) -> Reply:
        """Sends a request without a body. Retries it while the gateway or the cluster is busy."""
        location = "/" + quote(path)
        parameters = "&".join(f"{name}={quote(query[name], safe='')}" for name in sorted(query))
        for attempt in range(ATTEMPTS):
            try:
                reply = self._exchange(method, location, parameters, hashes_body)
                if reply.status < 500:
                    return reply
                cause = f"status {reply.status}"
            except (OSError, http.client.HTTPException) as error:
                self._thread.connection.close()
                cause = str(error)
            time.sleep(2**attempt / 8)
        raise Failure(f"cannot read {location} at {self.endpoint}: {cause}")

    def _exchange(self, method: str, location: str, parameters: str, hashes_body: bool) -> Reply:
        url = urlsplit(self.endpoint)
        if not hasattr(self._thread, "connection"):
            uses_tls = url.scheme == "https"
            kind = http.client.HTTPSConnection if uses_tls else http.client.HTTPConnection
            self._thread.connection = kind(url.netloc, timeout=SILENCE_SECONDS)

        headers = self._signed_headers(method, url.netloc, location, parameters)
        self._thread.connection.request(method, f"{location}?{parameters}", headers=headers)
        response = self._thread.connection.getresponse()
        if hashes_body and response.status == 200:
            digest = hashlib.sha256()
            while block := response.read(BLOCK_BYTES):
                digest.update(block)
            body = digest.hexdigest().encode()
        else:
            body = response.read()
        fields = {name.lower(): value for name, value in response.getheaders()}
        return Reply(response.status, fields, body)

    def _signed_headers(
        self, method: str, host: str, location: str, parameters: str
    ) -> dict[str, str]:
        """Returns the headers of a request, with an AWS signature of version 4."""
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        headers = {
            "host": host,
            "x-amz-checksum-mode": "ENABLED",
            "x-amz-content-sha256": EMPTY_DIGEST,
            "x-amz-date": now,
        }
        names = ";".join(headers)
        lines = "".join(f"{name}:{value}\n" for name, value in headers.items())
        request = f"{method}\n{location}\n{parameters}\n{lines}\n{names}\n{EMPTY_DIGEST}"

        scope = f"{now[:8]}/{self.region}/s3/aws4_request"
        text = f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"
        signature = f"AWS4{self.secret}".encode()
        for part in [*scope.split("/"), text]:
            signature = hmac.digest(signature, part.encode(), "sha256")

        credential = f"Credential={self.key}/{scope}, SignedHeaders={names}"
        authorization = f"AWS4-HMAC-SHA256 {credential}, Signature={signature.hex()}"
        return {**headers, "authorization": authorization}

    def document(self, path: str, query: Mapping[str, str]) -> bytes:
        """Returns a body, or nothing if the gateway has no such setting."""
        reply = self.send("GET", path, query)
        if reply.status not in (200, 404):
            cause = reply.body.decode(errors="replace")
            raise Failure(f"cannot read /{path} at {self.endpoint}: {cause}")
        return reply.body if reply.status == 200 else b""

    def read(self, method: str, path: str, version: str) -> Reply:
        """Returns the headers of a version, and the SHA-256 digest of the reply's body."""
        reply = self.send(method, path, {"versionId": version}, hashes_body=True)
        if reply.status != 200:
            raise Failure(f"cannot read {path} at {self.endpoint}: status {reply.status}")
        return reply

    def versions(self, bucket: str, prefix: str = "") -> Iterator[Json]:
        """Yields all versions and delete markers, by key and newest first."""
        query = {"versions": "", "encoding-type": "url", "prefix": prefix}
        while True:
            page = ElementTree.fromstring(self.document(bucket, query) or "<missing/>")
            for element in page:
                if tag_of(element) in ("Version", "DeleteMarker"):
                    version = dict(leaves(element), kind=tag_of(element))
                    yield version | {"Key": unquote_plus(version["Key"])}

            if page.findtext("{*}IsTruncated") != "true":
                return
            query["key-marker"] = unquote_plus(page.findtext("{*}NextKeyMarker", ""))
            query["version-id-marker"] = page.findtext("{*}NextVersionIdMarker", "")


def tag_of(element: ElementTree.Element) -> str:
    return element.tag.rpartition("}")[2]


def leaves(element: ElementTree.Element) -> list[tuple[str, str]]:
    """Returns the sorted tags and texts below an element, which do not depend on the layout."""
    return sorted((tag_of(leaf), leaf.text) for leaf in element.iter() if leaf.text and not len(leaf))
