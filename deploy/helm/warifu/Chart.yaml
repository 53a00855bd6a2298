apiVersion: v2
name: warifu
description: Event deduplication and idempotency-key service
type: application
# `make set-version` writes both versions and the annotation.
version: 0.2.0
appVersion: "0.2.0"
annotations:
  artifacthub.io/prerelease: "false"
# Native sidecar containers are enabled by default from 1.29.
kubeVersion: ">=1.29.0-0"
