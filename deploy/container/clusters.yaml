# Two regions, each a cluster with its own PostgreSQL, and a witness: together they are a quorum. The namespace `default` is in
# both clusters, and fails over automatically without losing a write.
#   docker compose -f deploy/container/clusters.yaml up
#   docker compose -f deploy/container/clusters.yaml kill a
#   docker compose -f deploy/container/clusters.yaml exec b meridian status
#
# 127.0.0.1:7200         the address for applications, which follows a failover
# 127.0.0.1:7233, :8233  the clusters a and b     127.0.0.1:8080, :8081  Temporal's Web UI of each
# 127.0.0.1:9090         Prometheus               127.0.0.1:3000         Grafana, user and password `admin`
name: meridian-clusters

x-cluster: &cluster
  image: meridian
  build: {context: ../.., dockerfile: deploy/container/Dockerfile}
  command: [autosetup]
  stop_grace_period: 90s
  restart: unless-stopped
x-database: &database
  image: postgres:17
  environment: {POSTGRES_USER: meridian, POSTGRES_PASSWORD: meridian, POSTGRES_DB: temporal}
  healthcheck: {test: [CMD, pg_isready, -U, meridian, -d, temporal], interval: 2s, retries: 30}

services:
  database-a:
    <<: *database
    volumes: ["data-a:/var/lib/postgresql/data"]
  database-b:
    <<: *database
    volumes: ["data-b:/var/lib/postgresql/data"]
  a:
    <<: *cluster
    environment: &environment
      # Only this machine and the other containers reach the ports.
      TEMPORAL_ALLOW_NO_AUTH: "true"
      DB: postgres12
      POSTGRES_SEEDS: database-a
      POSTGRES_USER: meridian
      POSTGRES_PWD: meridian
      MERIDIAN_CLUSTER: a
      MERIDIAN_INITIAL_FAILOVER_VERSION: 1
      CLUSTER_RPC_ADDRESS: "a:7233"
    ports: ["127.0.0.1:7233:7233", "127.0.0.1:7243:7243"]
    depends_on: {database-a: {condition: service_healthy}}
  b:
    <<: *cluster
    environment:
      <<: *environment
      POSTGRES_SEEDS: database-b
      MERIDIAN_CLUSTER: b
      MERIDIAN_INITIAL_FAILOVER_VERSION: 2
      CLUSTER_RPC_ADDRESS: "b:7233"
    ports: ["127.0.0.1:8233:7233", "127.0.0.1:8243:7243"]
    depends_on: {database-b: {condition: service_healthy}}
  witness:
    image: meridian
    command: [witness, --allow-no-auth, --config, /etc/meridian/witness.yaml]
    configs: [{source: witness, target: /etc/meridian/witness.yaml}]
    volumes: ["witness:/var/lib/meridian"]
    # It serves no page.
    healthcheck: {disable: true}
    restart: unless-stopped

  # These two are one-off jobs, and are idempotent.
  pair:
    image: temporalio/admin-tools:1.29.1-tctl-1.18.4-cli-1.5.0
    entrypoint: [sh, /pair.sh]
    configs: [{source: pair, target: /pair.sh}]
    depends_on: {a: {condition: service_healthy}, b: {condition: service_healthy}}
  quorum:
    image: meridian
    entrypoint: [sh, /quorum.sh]
    environment: {TEMPORAL_ADDRESS: "a:7233"}
    configs: [{source: quorum, target: /quorum.sh}]
    volumes: ["proxy:/var/lib/meridian"]
    healthcheck: {disable: true}
    depends_on: {pair: {condition: service_completed_successfully}, witness: {condition: service_started}}

  proxy:
    image: haproxy:3.2
    command: [haproxy, -f, /var/lib/meridian/haproxy.cfg]
    volumes: ["proxy:/var/lib/meridian:ro"]
    # The owner of the volume.
    user: "999"
    ports: ["127.0.0.1:7200:7200"]
    depends_on: {quorum: {condition: service_completed_successfully}}
    restart: unless-stopped
  ui-a:
    image: temporalio/ui:2.42.1
    environment: {TEMPORAL_ADDRESS: "a:7233"}
    ports: ["127.0.0.1:8080:8080"]
    depends_on: {a: {condition: service_healthy}}
  ui-b:
    image: temporalio/ui:2.42.1
    environment: {TEMPORAL_ADDRESS: "b:7233"}
    ports: ["127.0.0.1:8081:8080"]
    depends_on: {b: {condition: service_healthy}}
  prometheus:
    image: prom/prometheus:v3.7.3
    volumes: ["../alerts:/etc/prometheus/alerts:ro"]
    configs: [{source: prometheus, target: /etc/prometheus/prometheus.yml}]
    ports: ["127.0.0.1:9090:9090"]
  grafana:
    image: grafana/grafana:12.3.0
    volumes: ["../dashboards:/var/lib/grafana/dashboards:ro"]
    configs:
      - {source: grafana-data, target: /etc/grafana/provisioning/datasources/prometheus.yaml}
      - {source: grafana-dashboards, target: /etc/grafana/provisioning/dashboards/meridian.yaml}
    ports: ["127.0.0.1:3000:3000"]
    depends_on: [prometheus]

volumes:
  data-a:
  data-b:
  proxy:
  witness:

configs:
  witness:
    content: |
      log: {stdout: true, level: info}
      witness: {name: w, rpcAddress: "witness:7300", grpcPort: 7300, bindOnIP: 0.0.0.0, file: /var/lib/meridian/witness.db}
  pair:
    content: |
      set -eu
      temporal operator cluster upsert --address a:7233 --frontend-address b:7233 --enable-connection --enable-replication
      temporal operator cluster upsert --address b:7233 --frontend-address a:7233 --enable-connection --enable-replication
      temporal operator namespace describe --address a:7233 --namespace default >/dev/null ||
        temporal operator namespace create --address a:7233 --global --cluster a --cluster b --active-cluster a --namespace default
  quorum:
    content: |
      set -eu
      meridian quorum status | grep -q '^b ' || meridian quorum add b
      meridian quorum status | grep -q '^w ' || meridian quorum add --witness witness:7300
      meridian policy default --mode automatic --order a,b --durability remote
      meridian proxy-config --listen 0.0.0.0:7200 --http-port 7243 >/var/lib/meridian/haproxy.cfg
      meridian quorum status
  prometheus:
    content: |
      global: {scrape_interval: 5s, evaluation_interval: 5s}
      rule_files: [/etc/prometheus/alerts/*.yaml]
      scrape_configs:
        - job_name: meridian
          static_configs: [{targets: ["a:9090", "b:9090"]}]
  grafana-data:
    content: |
      apiVersion: 1
      datasources: [{name: Prometheus, type: prometheus, url: "http://prometheus:9090", isDefault: true}]
  grafana-dashboards:
    content: |
      apiVersion: 1
      providers: [{name: Meridian, options: {path: /var/lib/grafana/dashboards}}]
