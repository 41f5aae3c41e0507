# Three nodes on one machine, with TLS and authentication. See docs/operate/containers.md.
name: coordinator

x-container: &container
  image: localhost/coordinator
  # The service `init` builds the image.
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
      # This script has no spaces, because some versions of Podman split an argument at spaces.
      - "node=__import__('http.client').client.HTTPConnection('127.0.0.1',2381);\
        node.request('GET','/readyz');\
        exit(node.getresponse().status!=200)"
    interval: 10s
    # A node with much data takes a while to recover.
    start_period: 10m

services:
  # This service creates the certificates and settings on its first run. After each command, it copies every other
  # service's folder to that service's volume. Mounts with `subpath` would avoid the copies, but Podman ignores
  # `subpath` and would show all private keys to all nodes.
  init:
    <<: *container
    build: {context: .., dockerfile: deploy/Containerfile}
    pull_policy: build
    network_mode: none
    working_dir: /var/lib/coordinator
    entrypoint:
      - bash
      - -ec
      - |
        sh -c "$$@"
        shopt -s globstar nullglob
        cd setup
        for file in {n1,n2,n3,admin}/**; do
          if test -f "$$file" && ! cmp -s "$$file" "/copies/$$file"; then
            # A running node must never read half a file.
            install -D -m 0600 "$$file" "/copies/$$file.part"
            mv "/copies/$$file.part" "/copies/$$file"
          fi
        done
        for copy in /copies/*/**/*; do
          test -e "$${copy#/copies/}" || rm -rf "$$copy"
        done
      - init
    command: ["test -d setup || coordinator init n1 n2 n3 --alias localhost --alias 127.0.0.1 >/dev/null"]
    volumes:
      - setup:/var/lib/coordinator
      - setup-n1:/copies/n1
      - setup-n2:/copies/n2
      - setup-n3:/copies/n3
      - setup-admin:/copies/admin

  n1:
    <<: *node
    ports: ["127.0.0.1:2379:2379"]
    volumes:
      - setup-n1:/etc/coordinator:ro
      - n1:/var/lib/coordinator
      - backups:/var/backups/coordinator

  n2:
    <<: *node
    ports: ["127.0.0.1:2389:2379"]
    volumes:
      - setup-n2:/etc/coordinator:ro
      - n2:/var/lib/coordinator
      - backups:/var/backups/coordinator

  n3:
    <<: *node
    ports: ["127.0.0.1:2399:2379"]
    volumes:
      - setup-n3:/etc/coordinator:ro
      - n3:/var/lib/coordinator
      - backups:/var/backups/coordinator

  # Usage: docker compose run --rm coordctl status
  coordctl:
    <<: *container
    profiles: [tools]
    entrypoint: [coordctl, --context, /admin/]
    command: [status]
    volumes:
      - setup-admin:/admin:ro

volumes:
  setup:
  setup-n1:
  setup-n2:
  setup-n3:
  setup-admin:
  n1:
  n2:
  n3:
  backups:
