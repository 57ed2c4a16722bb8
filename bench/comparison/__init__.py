"""The harness of bench/run compare-brokers. Start reading at rows.py (what is measured) and scenarios.py (how)."""

from pathlib import Path

# The loads in this folder run as programs of their own.
PACKAGE = Path(__file__).resolve().parent
