# export NINES_KEY=$(go run ./examples/chat keygen) NINES_TOKEN=$(go run ./examples/chat keygen)
# docker compose -f examples/chat/deploy/compose.yaml up --build
# Three servers, their database, their files on a shared volume, and nginx on http://localhost:8080. Compose 2.30 or newer.
# To sign in to the console, open the link from: echo "http://localhost:8080/admin/ha/#token=$NINES_TOKEN"
name: chat
x-server: &server
  build: {context: ../../.., dockerfile: examples/chat/deploy/Dockerfile}
  environment:
    NINES_CLUSTERSETTINGS_ENABLE: "true"
    NINES_CLUSTERSETTINGS_CLUSTERNAME: compose
    NINES_CLUSTERSETTINGS_ENCRYPTIONKEYS: ${NINES_KEY:?run chat keygen}
    NINES_SQLSETTINGS_DRIVERNAME: postgres
    NINES_SQLSETTINGS_DATASOURCE: postgres://chat:chat@db/chat?sslmode=disable
    NINES_SQLSETTINGS_MAXOPENCONNS: "20" # PostgreSQL allows 100 connections for all servers
    NINES_FILESETTINGS_DIRECTORY: /files
    NINES_SERVICESETTINGS_TRUSTEDPROXIES: 172.16.0.0/12 # includes the network below
    NINES_SERVICESETTINGS_ADMINTOKEN: ${NINES_TOKEN:?run chat keygen}
  volumes: ["files:/files"]
  depends_on: {db: {condition: service_healthy}, files: {condition: service_completed_successfully}}
  stop_grace_period: 45s
  restart: unless-stopped
  ulimits: {nofile: 65536}
services:
  db:
    image: postgres:17
    environment: {POSTGRES_USER: chat, POSTGRES_PASSWORD: chat, POSTGRES_DB: chat}
    healthcheck: {test: [CMD, pg_isready, -U, chat], interval: 2s, retries: 30}
    volumes: ["db:/var/lib/postgresql/data"]
  files: # the servers run as nonroot (65532)
    image: busybox
    command: chown 65532:65532 /files
    volumes: ["files:/files"]
  # nginx looks a name up only when it starts, so a recreated server must keep its address.
  node1: {<<: *server, hostname: node1, networks: {default: {ipv4_address: 172.16.65.2}}}
  node2: {<<: *server, hostname: node2, networks: {default: {ipv4_address: 172.16.65.4}}}
  node3: {<<: *server, hostname: node3, networks: {default: {ipv4_address: 172.16.65.6}}}
  proxy:
    image: nginx:stable
    ports: ["8080:80"]
    volumes: ["./nginx.conf:/chat.conf:ro"]
    command: [sh, -c, "sed -e s/10.10.10./172.16.65./ -e 's,allow 10.10.0.0/16,allow 172.16.0.0/12; allow 192.168.0.0/16,' /chat.conf >/etc/nginx/conf.d/default.conf && exec nginx -g 'daemon off;'"]
    depends_on: [node1, node2, node3]
networks: # Left to itself, the engine may choose a network outside TRUSTEDPROXIES.
  default: {ipam: {config: [{subnet: 172.16.65.0/24, ip_range: 172.16.65.128/25}]}} # the range is for the other containers
volumes: {db: {}, files: {}}
