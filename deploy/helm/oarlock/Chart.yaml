apiVersion: v2
name: oarlock
description: A Redis-compatible store that replicates every write with Raft
type: application
version: 0.5.0
appVersion: 0.5.0
