apiVersion: 1
providers:
  - name: HyperCache
    type: file
    options:
      path: /etc/grafana/dashboards
