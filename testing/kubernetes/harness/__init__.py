"""A Kubernetes cluster on loopback for tests. README.md describes it."""

from .api import Api, ApiError, Object, condition
from .load import Load
from .namespace import Namespace
from .operator import Operator
from .waiting import wait

__all__ = ["Api", "ApiError", "Load", "Namespace", "Object", "Operator", "condition", "wait"]
