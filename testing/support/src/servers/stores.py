"""Stores by moto, which keeps S3's objects in memory.

gcs       Google Cloud Storage's XML API: for what Klamm asks, only the header of a conditional put has another name. The
          emulators of Google's storage ignore it (fake-gcs-server 1.56, gcp-storage-emulator).
careless  S3 without conditional puts, as some of its clones are
"""
import sys
import threading

from moto.server import create_backend_app
from werkzeug.serving import run_simple

moto = create_backend_app("s3")
kind, port = sys.argv[1:]
# What is checked and what is put must be one step.
one_at_a_time = threading.Lock()


def store(request, answer):
    if kind == "careless":
        request.pop("HTTP_IF_NONE_MATCH", None)
    elif request.pop("HTTP_X_GOOG_IF_GENERATION_MATCH", None) == "0":
        request["HTTP_IF_NONE_MATCH"] = "*"
    with one_at_a_time:
        return moto(request, answer)


run_simple("127.0.0.1", int(port), store, threaded=True)
