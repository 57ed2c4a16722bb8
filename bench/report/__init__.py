"""`bench/run report`: one run that gives all figures and charts of the manual."""
