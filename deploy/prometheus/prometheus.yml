# The scrape configuration for a cluster. Copy the parts into your own file, with your own hosts.
rule_files: [alerts.yml]

scrape_configs:
  # The alerts look for "quorate" in the name of the job.
  - job_name: quorate
    scrape_interval: 15s
    scheme: https
    # From `quorate certs init`: the directory "client".
    tls_config:
      ca_file: certs/ca.crt
      cert_file: certs/client.crt
      key_file: certs/client.key
    static_configs:
      - targets: ["n1.example.org:7400", "n2.example.org:7400", "n3.example.org:7400"]

  # Instead, for an application on Kubernetes that embeds quorate and serves `node.metrics()`, as examples/web-service does.
  # Pods are scraped also while they are not ready, because no replica is ready without a quorum.
  - job_name: quorate-replicas
    scrape_interval: 15s
    kubernetes_sd_configs:
      - role: pod
    relabel_configs:
      - source_labels: [__meta_kubernetes_pod_label_app, __meta_kubernetes_pod_annotation_prometheus_io_scrape, __meta_kubernetes_pod_container_port_name, __meta_kubernetes_pod_phase]
        regex: web;true;http;Running
        action: keep
      # Each namespace has its own cluster, and the alerts need one job for each.
      - source_labels: [__meta_kubernetes_namespace]
        replacement: quorate-web-$1
        target_label: job
