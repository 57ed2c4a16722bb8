"""The code of bench/run isolation."""
