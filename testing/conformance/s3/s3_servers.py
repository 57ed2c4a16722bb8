#!/usr/bin/env python3
"""Starts an S3 server with the bucket `klamm`, on 127.0.0.1 only and without telemetry.

Python tests call `running`. Rust tests call this file (testing/support/src/servers/s3.rs):

  s3_servers.py serve NAME FOLDER PORT...   becomes the server. The first port is S3's, and the other seven are for internal services
  s3_servers.py prepare NAME PORT           creates the bucket, and succeeds if the server accepts puts
  s3_servers.py clean PORT...               removes what a killed server left outside its folder
"""

import json
import os
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from klamm_harness import CACHE, ENVIRONMENT, claim_port, run, spawn, wait_until_ready
from s3_client import REGION, Client

SERVERS = ["minio", "seaweedfs-4.09", "seaweedfs-4.18", "garage-2.2.0"]
# The same as in testing/support.
KEY, SECRET = "klamm", "Geheim-4711"
# Garage accepts only keys of this form.
GARAGE_KEY, GARAGE_SECRET = "GK" + "1" * 24, "2" * 64
# In the output of a Rust test, this proves that the test did not use its default server.
STOPPED_MESSAGE = "the selected S3 server has stopped"
SEAWEEDFS_PORT_FLAGS = [f"-{service}.port{kind}" for service in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]


def seaweedfs_command(name: str, folder: Path, ports: list[int]) -> list[str]:
    identity = {"name": KEY, "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    return [
        *(f"{CACHE}/s3/{name}/bin/weed", "-logtostderr", "server", f"-dir={folder}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1"),
        *("-master.telemetry=false", "-master.peers=none", "-master.volumeSizeLimitMB=1024", "-volume.max=100"),
        *("-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"),
        *(f"{flag}={port}" for flag, port in zip(SEAWEEDFS_PORT_FLAGS, ports, strict=True)),
    ]


def garage_command(name: str, folder: Path) -> list[str]:
    return [f"{CACHE}/s3/{name}/bin/garage", "--config", f"{folder}/garage.toml"]


def serve(name: str, folder: Path, ports: list[int]) -> None:
    folder.mkdir(exist_ok=True)
    os.chdir(folder)
    variables = {"GOGC": "400"}
    if name.startswith("seaweedfs"):
        command = seaweedfs_command(name, folder, ports)
    elif name.startswith("garage"):
        (folder / "garage.toml").write_text(f"""
            metadata_dir = "{folder}/metadata"
            data_dir = "{folder}/blocks"
            replication_factor = 1
            rpc_bind_addr = "127.0.0.1:{ports[1]}"
            rpc_public_addr = "127.0.0.1:{ports[1]}"
            rpc_secret = "{GARAGE_SECRET}"
            s3_api = {{ s3_region = "{REGION}", api_bind_addr = "127.0.0.1:{ports[0]}" }}
        """)
        command = [*garage_command(name, folder), "server"]
    else:
        command = [f"{CACHE}/minio/minio", "server", "--quiet", "--address", f"127.0.0.1:{ports[0]}", str(folder)]
        variables |= {"MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
    os.execve(command[0], command, ENVIRONMENT | variables)


def initialize_garage(garage: list[str]) -> None:
    node = run(*garage, "node", "id", "--quiet").split("@")[0]
    run(*garage, "layout", "assign", "--zone", "a", "--capacity", "1G", node)
    run(*garage, "layout", "apply", "--version", "1")
    run(*garage, "key", "import", "--yes", GARAGE_KEY, GARAGE_SECRET)
    run(*garage, "key", "allow", "--create-bucket", GARAGE_KEY)


def client_of(name: str, port: int) -> Client:
    return Client(port, GARAGE_KEY, GARAGE_SECRET) if name.startswith("garage") else Client(port, KEY, SECRET)


def prepare(client: Client) -> bool:
    try:
        client.request("PUT", "/klamm")
        # A new SeaweedFS accepts one put, and blocks the next for 13 s.
        statuses = {client.request("PUT", "/klamm/ready", b"1").status for _ in range(3)}
        return statuses == {200} and client.request("DELETE", "/klamm/ready").status == 204
    except OSError:
        return False


def clean(ports: list[int]) -> None:
    """SeaweedFS 4.18 has a Unix socket for each gRPC port, at a fixed path."""
    for port in ports:
        for socket in Path("/tmp").glob(f"seaweedfs-*-grpc-{port}.sock"):
            socket.unlink()


@contextmanager
def running(name: str) -> Iterator[Client]:
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="klamm-s3-")))
        ports, log = [claim_port(stack) for _ in SEAWEEDFS_PORT_FLAGS], folder / f"{name}.log"
        stack.callback(clean, ports)
        process = spawn(stack, [sys.executable, __file__, "serve", name, folder / "data", *map(str, ports)], log, KLAMM_CACHE=str(CACHE))
        if name.startswith("garage"):
            wait_until_ready(process, log, lambda: "S3 API server listening" in log.read_text())
            initialize_garage(garage_command(name, folder / "data"))
        client = client_of(name, ports[0])
        wait_until_ready(process, log, lambda: prepare(client))
        yield client


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["serve", name, folder, *ports] if name in SERVERS:
            serve(name, Path(folder), list(map(int, ports)))
        case ["prepare", name, port] if name in SERVERS:
            sys.exit(not prepare(client_of(name, int(port))))
        case ["clean", *ports]:
            clean(list(map(int, ports)))
            print(STOPPED_MESSAGE)
        case _:
            sys.exit(__doc__)
