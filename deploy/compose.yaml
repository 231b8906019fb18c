# Three nodes and a gateway on one machine, to try Oarlock out: docker compose -f deploy/compose.yaml up
# docs/operate/containers.md says how clients connect.
#
# The nodes share the network of the service `nodes`, which publishes each port under its own number. So the addresses
# that Sentinel and cluster clients are told, 127.0.0.1:7001 to 7003, hold both in that network and on the host.

name: oarlock

x-image: &image
  image: oarlock:0.5.0
  # The image is built here, and is in no registry.
  pull_policy: never
  restart: on-failure
  cap_drop: [ALL]

x-node: &node
  <<: *image
  network_mode: service:nodes
  mem_limit: 512m
  environment:
    OARLOCK_DIR: /var/lib/oarlock/node
    OARLOCK_MEMBERS: 127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103
    OARLOCK_LISTEN_HOST: 0.0.0.0
    # For the tools.
    OARLOCK_ADDR: 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
  healthcheck:
    # With the exit code 8, too, all keys are served.
    test: oarlock health || [ $$? = 8 ]
    interval: 5s
    start_period: 1m

services:
  # Holds the network, so that any node can be stopped.
  nodes:
    <<: *image
    build:
      context: ..
      dockerfile: deploy/Containerfile
    entrypoint: [sleep, infinity]
    init: true
    ports:
      - 127.0.0.1:7000-7003:7000-7003
      - 127.0.0.1:7201-7203:7201-7203
      - 127.0.0.1:26379-26381:26379-26381
    networks:
      default:
        aliases: [a, b, c]
  a:
    <<: *node
    command: serve --peer-addr=127.0.0.1:7101 --sentinel-addr=127.0.0.1:26379 --http-addr=0.0.0.0:7201
    # In the short form, Compose takes `a:` for a drive of Windows.
    volumes: [{type: volume, source: a, target: /var/lib/oarlock}]
  b:
    <<: *node
    command: serve --peer-addr=127.0.0.1:7102 --sentinel-addr=127.0.0.1:26380 --http-addr=0.0.0.0:7202
    volumes: [{type: volume, source: b, target: /var/lib/oarlock}]
  c:
    <<: *node
    command: serve --peer-addr=127.0.0.1:7103 --sentinel-addr=127.0.0.1:26381 --http-addr=0.0.0.0:7203
    volumes: [{type: volume, source: c, target: /var/lib/oarlock}]
  # redis://:oarlock@127.0.0.1:7000. A published port is not on the container's loopback, and so needs a password.
  gateway:
    <<: *image
    network_mode: service:nodes
    mem_limit: 256m
    command: gateway --join=127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003 --client-addr=0.0.0.0:7000 --client-password-file=/run/secrets/gateway
    secrets: [gateway]

secrets:
  gateway:
    file: compose.password

volumes:
  a:
  b:
  c:
