"""The harness of bench/object-cost."""
