"""What the Python benchmarks share: `subjects` has each broker's command, `cluster` starts it, `waiting` polls, and `usage` measures."""
