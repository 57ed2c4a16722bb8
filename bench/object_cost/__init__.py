"""The harness of bench/run object-cost."""
