apiVersion: v2
name: meridian
description: One cluster of Meridian, or a witness. Several installations replicate with each other.
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.25.0-0"
