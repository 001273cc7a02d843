"""Checks failovers from outside: real servers, workers of published SDKs, faults, and then every history.

In reading order: `scenario` is one test from start to end. `deployment` and `workers` are what it runs on,
`load` and `faults` what it does. `collect` reads the `evidence` from the clusters, and `checks` judges it.
`regions` and `operations` take the places of `deployment` and `faults` for clusters of several processes.
"""
