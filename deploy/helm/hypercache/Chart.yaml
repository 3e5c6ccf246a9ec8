apiVersion: v2
name: hypercache
description: A distributed Redis-compatible cache that behaves as one server
type: application
version: 0.3.0
appVersion: "0.3.0"
kubeVersion: ">=1.27.0-0"
keywords: [cache, redis]
