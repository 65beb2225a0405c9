# Runs this machine's roles from the cluster file in /etc/drover. Use it on every machine, from a clone:
#   docker compose -f deploy/compose.yaml up -d
# See docs/production/containers.md.
name: drover
services:
  drover: &drover
    build: { context: .., dockerfile: Containerfile }
    command: [run, --roles, except-master]
    # The roles listen at the machine's own addresses, and `drover run` finds its entry by them.
    network_mode: host
    # PID 1 cannot kill itself, which Drover does when its shutdown hangs.
    init: true
    restart: always
    # Without it, Docker may take the SIGHUP of a reload for a stop, and no longer restart the container.
    stop_signal: SIGTERM
    stop_grace_period: 2m
    # Unlike the default driver, this one rotates its files.
    logging: { driver: local }
    ulimits: { nofile: 65536 }
    # The values of any ${VARIABLE} in the cluster file.
    env_file: [{ path: /etc/drover/drover.env, required: false }]
    volumes:
      - /etc/drover:/etc/drover:ro
      - data:/var/lib/drover
      # Beside reth, lets the replica copy the full state. Also set replica.rethDatadir to /mnt/reth. One machine is enough.
      # - /var/lib/reth/db:/mnt/reth/db:ro
  # Mount the directory of the node's socket here only. The container is idle on a machine without a master.
  master:
    <<: *drover
    command: [run, --roles, master]
    volumes:
      - /etc/drover:/etc/drover:ro
      - master:/var/lib/drover
volumes:
  data: {}
  master: {}
