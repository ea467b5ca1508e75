# A trial cluster of three machines. Each has a metadata node and a storage node, and the third also has an S3 gateway.
# No container engine has run this file yet. docs/reference/packages.md shows how to use it.
name: dfs-trial

x-machine: &machine
  build:
    context: ../..
    dockerfile: packaging/Containerfile
  init: true
  restart: on-failure
  stop_grace_period: 80s
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits:
    nofile: 65536
  working_dir: /trial
  environment:
    HOME: /trial
    DFS_MACHINE: /trial/machine

# Nodes advertise their IP address, so it must not change.
services:
  machine-1:
    <<: *machine
    hostname: machine-1
    command: [dfs-trial, 172.28.70.11, init]
    networks: { cluster: { ipv4_address: 172.28.70.11 } }
    volumes: ["machine-1:/trial", "invitations:/invitations"]

  machine-2:
    <<: *machine
    hostname: machine-2
    command: [dfs-trial, 172.28.70.12, metadata]
    depends_on: [machine-1]
    networks: { cluster: { ipv4_address: 172.28.70.12 } }
    volumes: ["machine-2:/trial", "invitations:/invitations:ro"]

  machine-3:
    <<: *machine
    hostname: machine-3
    command: [dfs-trial, 172.28.70.13, gateway, metadata]
    depends_on: [machine-1]
    networks: { cluster: { ipv4_address: 172.28.70.13 } }
    volumes: ["machine-3:/trial", "invitations:/invitations:ro"]
    # The gateway uses plain HTTP, so the port is published only on loopback.
    ports: ["127.0.0.1:9000:9000"]

networks:
  cluster:
    ipam:
      config:
        - subnet: 172.28.70.0/24

volumes:
  machine-1:
  machine-2:
  machine-3:
  invitations:
