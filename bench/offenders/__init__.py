"""The code of bench/isolation."""
