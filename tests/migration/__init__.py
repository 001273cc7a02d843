"""Migrations between a real Temporal server and Meridian."""
