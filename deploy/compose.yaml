# Three members with mutual TLS, on one machine: docker compose -f deploy/compose.yaml up
# On three machines, run one of the members on each, with the host names of the machines.
x-member: &member
  image: quorate
  build: { context: .., dockerfile: deploy/Dockerfile }
  restart: unless-stopped
  stop_grace_period: 30s
  ulimits: { nofile: 65536 }
  depends_on:
    certs: { condition: service_completed_successfully }

x-settings: &settings
  QUORATE_DIR: /data
  QUORATE_INITIAL_CLUSTER: n1=https://n1:7401,n2=https://n2:7401,n3=https://n3:7401
  QUORATE_LISTEN_CLIENT_URLS: https://0.0.0.0:7400
  QUORATE_LISTEN_PEER_URLS: https://0.0.0.0:7401
  # For the health check, and for `docker compose exec n1 quorate get greeting`.
  QUORATE_ENDPOINTS: https://127.0.0.1:7400
  QUORATE_CACERT: /certs/client/ca.crt
  QUORATE_CERT: /certs/client/client.crt
  QUORATE_KEY: /certs/client/client.key

services:
  # Exits at once. Each start renews the certificates.
  certs:
    image: quorate
    build: { context: .., dockerfile: deploy/Dockerfile }
    command: [certs, init, /certs, --hosts, "n1,n2,n3"]
    healthcheck: { disable: true }
    volumes: ["certs:/certs"]

  n1:
    <<: *member
    command: [server, --name, n1]
    environment:
      <<: *settings
      QUORATE_ADVERTISE_CLIENT_URLS: https://n1:7400
      QUORATE_CERT_FILE: /certs/n1/member.crt
      QUORATE_KEY_FILE: /certs/n1/member.key
      QUORATE_TRUSTED_CA_FILE: /certs/n1/ca.crt
    ports: ["127.0.0.1:7400:7400"]
    volumes: ["n1:/data", "certs:/certs:ro"]

  n2:
    <<: *member
    command: [server, --name, n2]
    environment:
      <<: *settings
      QUORATE_ADVERTISE_CLIENT_URLS: https://n2:7400
      QUORATE_CERT_FILE: /certs/n2/member.crt
      QUORATE_KEY_FILE: /certs/n2/member.key
      QUORATE_TRUSTED_CA_FILE: /certs/n2/ca.crt
    ports: ["127.0.0.1:7402:7400"]
    volumes: ["n2:/data", "certs:/certs:ro"]

  n3:
    <<: *member
    command: [server, --name, n3]
    environment:
      <<: *settings
      QUORATE_ADVERTISE_CLIENT_URLS: https://n3:7400
      QUORATE_CERT_FILE: /certs/n3/member.crt
      QUORATE_KEY_FILE: /certs/n3/member.key
      QUORATE_TRUSTED_CA_FILE: /certs/n3/ca.crt
    ports: ["127.0.0.1:7404:7400"]
    volumes: ["n3:/data", "certs:/certs:ro"]

volumes:
  certs:
  n1:
  n2:
  n3:
