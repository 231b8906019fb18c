# Three nodes on one machine, to try Oarlock out: docker compose -f deploy/compose.yaml up
#
# Each node is a service of its own, because the replicas of one service would share a named volume.
# The name `nodes` resolves to all of them. Other containers find the Sentinels at a:26379, b:26379 and c:26379.

name: oarlock

x-node: &node
  image: oarlock:0.3.0
  # The image is built here, and is in no registry.
  pull_policy: never
  command:
    - serve
    - --dir=/var/lib/oarlock/node
    - --members=nodes
    - --expect=3
    - --listen-host=0.0.0.0
    - --sentinel-addr=0.0.0.0:26379
    - --http-addr=0.0.0.0:7201
  restart: on-failure
  mem_limit: 512m
  networks:
    default:
      aliases: [nodes]

services:
  a:
    <<: *node
    build:
      context: ..
      dockerfile: deploy/Containerfile
    volumes: ["a:/var/lib/oarlock"]
    ports: ["127.0.0.1:7001:7001", "127.0.0.1:7201:7201"]
  b:
    <<: *node
    volumes: ["b:/var/lib/oarlock"]
    ports: ["127.0.0.1:7002:7001", "127.0.0.1:7202:7201"]
  c:
    <<: *node
    volumes: ["c:/var/lib/oarlock"]
    ports: ["127.0.0.1:7003:7001", "127.0.0.1:7203:7201"]

volumes:
  a:
  b:
  c:
