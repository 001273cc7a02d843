# One cluster, which keeps its data in a volume, and Temporal's Web UI at http://127.0.0.1:8080.
#   docker compose -f deploy/container/compose.yaml up
name: meridian
services:
  meridian:
    image: meridian
    build: {context: ../.., dockerfile: deploy/container/Dockerfile}
    # Only this machine and the other container reach the ports.
    environment: {TEMPORAL_ALLOW_NO_AUTH: "true"}
    ports: ["127.0.0.1:7233:7233", "127.0.0.1:7243:7243"]
    volumes: ["data:/var/lib/meridian"]
    stop_grace_period: 90s
    restart: unless-stopped
  ui:
    image: temporalio/ui:2.42.1
    environment: {TEMPORAL_ADDRESS: "meridian:7233"}
    ports: ["127.0.0.1:8080:8080"]
    depends_on: {meridian: {condition: service_healthy}}
volumes:
  data:
