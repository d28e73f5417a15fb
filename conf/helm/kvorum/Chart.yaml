apiVersion: v2
name: kvorum
description: A Redis-protocol cache that is never stale, and a store that never loses a write it acknowledged
type: application
version: 0.9.0
appVersion: 0.9.0
kubeVersion: ">=1.30.0-0"
keywords: [redis, raft, cache, database]
