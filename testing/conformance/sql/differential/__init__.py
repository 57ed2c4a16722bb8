"""A seeded search for statements to which Klamm and a real PostgreSQL give different results.

`python -m differential --help` has the options.
Invariant: every generated statement has exactly one right result, and shrinking keeps that true.

  data         values, schema
  queries      tree, forms, expressions, aggregates, windows, relations, ordering, idioms, queries
  sequences    writes, sequences
  comparison   servers, results, verdicts (queries), lockstep (sequences)
  search       search, shrink (queries), replay (sequences), report
"""
