# Written by tools/deploy.ts; not tested with Docker. Run it in a clone, with genesis.json beside this file.
services:
  kafka1:
    image: apache/kafka:4.1.0
    environment:
      CLUSTER_ID: ZHJvdmVyLXByb2QtY2x1cw
      KAFKA_NODE_ID: "1"
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka1:9093,2@kafka2:9093,3@kafka3:9093
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka1:9092
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"
      KAFKA_DEFAULT_REPLICATION_FACTOR: "3"
      KAFKA_MIN_INSYNC_REPLICAS: "2"
      KAFKA_UNCLEAN_LEADER_ELECTION_ENABLE: "false"
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "3"
      KAFKA_LOG_DIRS: /var/lib/kafka/data
    volumes:
      - kafka1:/var/lib/kafka/data
    restart: always
    stop_grace_period: 30s
  kafka2:
    image: apache/kafka:4.1.0
    environment:
      CLUSTER_ID: ZHJvdmVyLXByb2QtY2x1cw
      KAFKA_NODE_ID: "2"
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka1:9093,2@kafka2:9093,3@kafka3:9093
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka2:9092
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"
      KAFKA_DEFAULT_REPLICATION_FACTOR: "3"
      KAFKA_MIN_INSYNC_REPLICAS: "2"
      KAFKA_UNCLEAN_LEADER_ELECTION_ENABLE: "false"
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "3"
      KAFKA_LOG_DIRS: /var/lib/kafka/data
    volumes:
      - kafka2:/var/lib/kafka/data
    restart: always
    stop_grace_period: 30s
  kafka3:
    image: apache/kafka:4.1.0
    environment:
      CLUSTER_ID: ZHJvdmVyLXByb2QtY2x1cw
      KAFKA_NODE_ID: "3"
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka1:9093,2@kafka2:9093,3@kafka3:9093
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka3:9092
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"
      KAFKA_DEFAULT_REPLICATION_FACTOR: "3"
      KAFKA_MIN_INSYNC_REPLICAS: "2"
      KAFKA_UNCLEAN_LEADER_ELECTION_ENABLE: "false"
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "3"
      KAFKA_LOG_DIRS: /var/lib/kafka/data
    volumes:
      - kafka3:/var/lib/kafka/data
    restart: always
    stop_grace_period: 30s
  master1:
    build:
      context: ..
      dockerfile: Containerfile
    init: true
    command:
      - master
      - --id
      - m1
      - --client
      - ws://client1:8546
      - --genesis
      - /etc/drover/genesis.json
      - --feed
      - kafka://kafka1:9092,kafka2:9092,kafka3:9092/mainnet
      - --datadir
      - /data
      - --host
      - 0.0.0.0
      - --port
      - "8640"
      - --link
      - 0.0.0.0:8641
    volumes:
      - ./genesis.json:/etc/drover/genesis.json:ro
      - master1:/data
    restart: always
    stop_grace_period: 30s
    healthcheck:
      test:
        - CMD
        - node
        - -e
        - "fetch('http://127.0.0.1:8640/ready').then(({ ok }) => process.exit(ok ? 0 : 1), () => process.exit(1))"
      interval: 10s
      timeout: 5s
      start_period: 1m
    environment: &a1
      DROVER_SECRET: "${DROVER_SECRET:?set a secret for the cluster: openssl rand -hex 32}"
    extra_hosts:
      - client1:${CLIENT1:?address of execution client 1}
    mem_limit: 1g
  master2:
    build:
      context: ..
      dockerfile: Containerfile
    init: true
    command:
      - master
      - --id
      - m2
      - --client
      - ws://client2:8546
      - --genesis
      - /etc/drover/genesis.json
      - --feed
      - kafka://kafka1:9092,kafka2:9092,kafka3:9092/mainnet
      - --datadir
      - /data
      - --host
      - 0.0.0.0
      - --port
      - "8640"
      - --link
      - 0.0.0.0:8641
    volumes:
      - ./genesis.json:/etc/drover/genesis.json:ro
      - master2:/data
    restart: always
    stop_grace_period: 30s
    healthcheck:
      test:
        - CMD
        - node
        - -e
        - "fetch('http://127.0.0.1:8640/ready').then(({ ok }) => process.exit(ok ? 0 : 1), () => process.exit(1))"
      interval: 10s
      timeout: 5s
      start_period: 1m
    environment: *a1
    extra_hosts:
      - client2:${CLIENT2:?address of execution client 2}
    mem_limit: 1g
  replica1:
    build:
      context: ..
      dockerfile: Containerfile
    init: true
    command:
      - replica
      - --id
      - r1
      - --genesis
      - /etc/drover/genesis.json
      - --feed
      - kafka://kafka1:9092,kafka2:9092,kafka3:9092/mainnet
      - --datadir
      - /data
      - --host
      - 0.0.0.0
      - --port
      - "8555"
      - --link
      - 0.0.0.0:8556
    volumes:
      - ./genesis.json:/etc/drover/genesis.json:ro
      - replica1:/data
    restart: always
    stop_grace_period: 30s
    healthcheck:
      test:
        - CMD
        - node
        - -e
        - "fetch('http://127.0.0.1:8555/ready').then(({ ok }) => process.exit(ok ? 0 : 1), () => process.exit(1))"
      interval: 10s
      timeout: 5s
      start_period: 1m
    environment: *a1
    mem_limit: 2g
  replica2:
    build:
      context: ..
      dockerfile: Containerfile
    init: true
    command:
      - replica
      - --id
      - r2
      - --genesis
      - /etc/drover/genesis.json
      - --feed
      - kafka://kafka1:9092,kafka2:9092,kafka3:9092/mainnet
      - --datadir
      - /data
      - --host
      - 0.0.0.0
      - --port
      - "8555"
      - --link
      - 0.0.0.0:8556
    volumes:
      - ./genesis.json:/etc/drover/genesis.json:ro
      - replica2:/data
    restart: always
    stop_grace_period: 30s
    healthcheck:
      test:
        - CMD
        - node
        - -e
        - "fetch('http://127.0.0.1:8555/ready').then(({ ok }) => process.exit(ok ? 0 : 1), () => process.exit(1))"
      interval: 10s
      timeout: 5s
      start_period: 1m
    environment: *a1
    mem_limit: 2g
  gateway:
    build:
      context: ..
      dockerfile: Containerfile
    init: true
    command:
      - gateway
      - --host
      - 0.0.0.0
      - --port
      - "8545"
      - --replicas
      - replica1:8556,replica2:8556
      - --masters
      - master1:8641,master2:8641
    volumes: []
    restart: always
    stop_grace_period: 30s
    healthcheck:
      test:
        - CMD
        - node
        - -e
        - "fetch('http://127.0.0.1:8545/ready').then(({ ok }) => process.exit(ok ? 0 : 1), () => process.exit(1))"
      interval: 10s
      timeout: 5s
      start_period: 1m
    environment: *a1
    ports:
      - 8545:8545
    mem_limit: 512m
volumes:
  kafka1: {}
  kafka2: {}
  kafka3: {}
  master1: {}
  master2: {}
  replica1: {}
  replica2: {}
