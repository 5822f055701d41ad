# Copy this file and the Dockerfile into your project. Then: QUORATE_SECRET=$(openssl rand -hex 32) docker compose up
# Add or remove replicas with `--scale web=8`. The data outlives `down`, because it is in the volume "backups".
# `down --volumes` deletes it.
services:
  web:
    image: web-service
    build: .
    deploy: { replicas: 3 }
    mem_limit: 512m
    restart: unless-stopped
    stop_grace_period: 30s
    environment:
      QUORATE_SECRET: ${QUORATE_SECRET:?set it to a random string}
      QUORATE_LISTEN_PEER_URLS: ws://0.0.0.0:7401
      # For `docker compose exec web npx quorate status`.
      QUORATE_LISTEN_CLIENT_URLS: ws://127.0.0.1:7400
      QUORATE_DATA_DIR: /data
      # Docker resolves the name of a service to all its containers.
      QUORATE_DISCOVERY: dns:web
      QUORATE_BACKUP_URL: file:/backups
    # Each replica gets a free port: `docker compose ps` lists them.
    ports: ["127.0.0.1::8080"]
    volumes: [/data, "backups:/backups"]

volumes:
  backups:
