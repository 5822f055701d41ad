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
      PEER_URL: ws://0.0.0.0:7401
      # For `docker compose exec web npx quorate status`.
      CLIENT_URL: ws://127.0.0.1:7400
      DATA_DIR: /data
      # Docker resolves the name of a service to all its containers.
      DISCOVERY: dns:web
      BACKUP_URL: file:/backups
    # Each replica gets a free port: `docker compose ps` lists them.
    ports: ["127.0.0.1::8080"]
    volumes: [/data, "backups:/backups"]

volumes:
  backups:
