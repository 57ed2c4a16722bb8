"""The benchmarks' exception."""


class BenchError(Exception):
    """A broker, a load or a tool failed. Inside a round, it fails that round only."""
