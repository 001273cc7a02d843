"""Deployments from `meridian init` in outages, as applications and operators see them."""
