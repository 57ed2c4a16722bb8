"""The harness of bench/compare-brokers. Start reading at rows.py (what is measured) and scenarios.py (how)."""
