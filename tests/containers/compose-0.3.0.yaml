# deploy/compose.yaml of release 0.3.0, whose volumes must keep working.
name: coordinator

x-container: &container
  image: localhost/coordinator
  # The service `init` builds it.
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  depends_on:
    init: {condition: service_completed_successfully}
  restart: unless-stopped
  stop_grace_period: 30s
  healthcheck:
    test:
      - CMD
      - python3
      - -c
      - |
        from http.client import HTTPConnection
        node = HTTPConnection("127.0.0.1", 2381)
        node.request("GET", "/readyz")
        raise SystemExit(node.getresponse().status != 200)
    interval: 10s
    # A node with much data takes a while to recover.
    start_period: 10m

services:
  # Writes certificates and settings, once. Each other service sees only its own folder of them.
  init:
    <<: *container
    build: {context: ../.., dockerfile: deploy/Containerfile}
    pull_policy: build
    network_mode: none
    working_dir: /var/lib/coordinator
    entrypoint: [sh, -c]
    command: ["test -d setup || coordinator init n1 n2 n3 --alias localhost --alias 127.0.0.1 >/dev/null"]
    volumes: ["setup:/var/lib/coordinator"]

  n1:
    <<: *node
    ports: ["127.0.0.1:2379:2379"]
    volumes:
      - {type: volume, source: setup, target: /etc/coordinator, read_only: true, volume: {subpath: setup/n1}}
      - n1:/var/lib/coordinator
      - backups:/var/backups/coordinator

  n2:
    <<: *node
    ports: ["127.0.0.1:2389:2379"]
    volumes:
      - {type: volume, source: setup, target: /etc/coordinator, read_only: true, volume: {subpath: setup/n2}}
      - n2:/var/lib/coordinator
      - backups:/var/backups/coordinator

  n3:
    <<: *node
    ports: ["127.0.0.1:2399:2379"]
    volumes:
      - {type: volume, source: setup, target: /etc/coordinator, read_only: true, volume: {subpath: setup/n3}}
      - n3:/var/lib/coordinator
      - backups:/var/backups/coordinator

  # docker compose run --rm coordctl status
  coordctl:
    <<: *container
    profiles: [tools]
    entrypoint: [coordctl, --context, /admin/]
    command: [status]
    volumes:
      - {type: volume, source: setup, target: /admin, read_only: true, volume: {subpath: setup/admin}}

volumes:
  setup:
  n1:
  n2:
  n3:
  backups:
