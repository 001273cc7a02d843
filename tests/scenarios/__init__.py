"""Scenario files, as users run them: simulated, on local clusters, and step by step against `meridian dev`."""
