# The scrape configuration for a cluster. Copy the parts into your own file, with your own hosts.
rule_files: [alerts.yml, queue-alerts.yml]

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

  # Use this job instead for an application that embeds quorate and serves `node.metrics()`, as examples/web-service does.
  # Its headless Service also lists the pods that are not ready. That matters, because no replica is ready without a quorum.
  - job_name: quorate-web
    scrape_interval: 15s
    dns_sd_configs:
      - { names: [web-peers.default.svc.cluster.local], type: A, port: 8080 }
