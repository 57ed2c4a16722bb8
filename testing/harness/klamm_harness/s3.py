"""An empty MinIO on loopback with the bucket `klamm`, and enough of a client to list, read and write its objects."""

import hashlib
import hmac
import http.client
import re
import time
from contextlib import ExitStack, closing
from pathlib import Path
from urllib.parse import quote, urlencode

from .ports import claim_address
from .processes import CACHE, PASSWORD, spawn, temporary, wait_until_ready
from .waiting import DEADLINE_S

S3_CREDENTIALS = {"AWS_ACCESS_KEY_ID": "klamm", "AWS_SECRET_ACCESS_KEY": PASSWORD, "AWS_REGION": "us-east-1"}


class S3:
    """MinIO. Each object is a file."""

    def __init__(self, stack: ExitStack) -> None:
        folder, self.address = temporary(stack), claim_address(stack)
        self.url = f"s3://klamm/cluster?endpoint=http://{self.address}"
        (folder / "data/klamm").mkdir(parents=True)
        command: list[str | Path] = [CACHE / "minio/minio", "server", "--quiet", "--address", self.address, "data"]
        settings = {"MINIO_ROOT_USER": "klamm", "MINIO_ROOT_PASSWORD": PASSWORD, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
        self.process = spawn(stack, command, folder / "minio.log", **settings)
        wait_until_ready(self.process, folder / "minio.log", self.is_ready)

    def is_ready(self) -> bool:
        try:
            return bool(self.request("GET", ""))
        except OSError:
            return False

    def request(self, method: str, key: str, query: str = "", body: bytes = b"") -> bytes:
        """A request with Signature Version 4. The parameters in the query must be sorted."""
        path, now = quote(f"/klamm/{key}"), time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        headers = {"host": self.address, "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
        names, scope = ";".join(headers), f"{now[:8]}/us-east-1/s3/aws4_request"
        canonical = "\n".join([method, path, query, *(f"{name}:{value}" for name, value in headers.items()), "", names, "UNSIGNED-PAYLOAD"])
        signature = f"AWS4{PASSWORD}".encode()
        for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"]:
            signature = hmac.digest(signature, part.encode(), "sha256")
        headers["authorization"] = f"AWS4-HMAC-SHA256 Credential=klamm/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
        with closing(http.client.HTTPConnection(self.address, timeout=DEADLINE_S)) as connection:
            connection.request(method, f"{path}?{query}", body, headers)
            response = connection.getresponse()
            content = response.read()
        if response.status != 200:
            raise OSError(f"{method} {path}: {response.status} {content!r}")
        return content

    def keys(self) -> list[str]:
        keys: list[str] = []
        while True:
            listing = self.request("GET", "", urlencode({"marker": keys[-1]}, quote_via=quote) if keys else "").decode()
            keys += re.findall("<Key>(.*?)</Key>", listing)
            if "<IsTruncated>true" not in listing:
                return keys

    def dump(self) -> dict[str, bytes]:
        return {key: self.request("GET", key) for key in self.keys()}

    def load(self, files: dict[str, bytes]) -> None:
        for key, content in files.items():
            self.request("PUT", key, body=content)
