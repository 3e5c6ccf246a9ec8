# Three nodes, Prometheus and Grafana on one machine. See docs/operate/kubernetes.md, "Docker Compose".
name: hypercache

x-node: &node
  image: ${HYPERCACHE_IMAGE:-hypercache:0.3.0}
  command:
    - server
    - --bind=0.0.0.0
    - --dir=/data
    - --join=node-1:7946
    - --join=node-2:7946
    - --join=node-3:7946
    - --bootstrap-expect=3
    - --appendonly=yes
    - --maxmemory=75%
  secrets: [password, cluster-secret]
  mem_limit: 512m
  cap_drop: [ALL]
  restart: unless-stopped
  stop_grace_period: 1m
  healthcheck:
    test: [CMD, /usr/bin/hypercache, cluster, ready]
    interval: 2s
    timeout: 5s
    retries: 5
    start_period: 1m

x-secret-files: &secret-files
  HYPERCACHE_REQUIREPASS_FILE: /run/secrets/password
  HYPERCACHE_CLUSTER_SECRET_FILE: /run/secrets/cluster-secret

services:
  node-1:
    <<: *node
    environment: {<<: *secret-files, HYPERCACHE_NODE_ID: node-1}
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:8080:8080"]
    volumes: ["node-1:/data"]
  node-2:
    <<: *node
    environment: {<<: *secret-files, HYPERCACHE_NODE_ID: node-2}
    ports: ["127.0.0.1:6380:6379", "127.0.0.1:8081:8080"]
    volumes: ["node-2:/data"]
  node-3:
    <<: *node
    environment: {<<: *secret-files, HYPERCACHE_NODE_ID: node-3}
    ports: ["127.0.0.1:6381:6379", "127.0.0.1:8082:8080"]
    volumes: ["node-3:/data"]

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    secrets: [password]
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus:/etc/prometheus:ro
      - prometheus:/prometheus

  grafana:
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    secrets: [password]
    environment:
      GF_SECURITY_ADMIN_PASSWORD__FILE: /run/secrets/password
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/hypercache.json
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./grafana/datasource.yml:/etc/grafana/provisioning/datasources/prometheus.yml:ro
      - ./grafana/provider.yml:/etc/grafana/provisioning/dashboards/hypercache.yml:ro
      - ./grafana/hypercache.json:/etc/grafana/dashboards/hypercache.json:ro
      - grafana:/var/lib/grafana

secrets:
  password:
    environment: HYPERCACHE_REQUIREPASS
  cluster-secret:
    environment: HYPERCACHE_CLUSTER_SECRET

volumes:
  node-1:
  node-2:
  node-3:
  prometheus:
  grafana:
